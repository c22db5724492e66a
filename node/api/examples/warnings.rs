//! Prints `docs/reference/warnings.md`.

fn main() {
    print!("{}", starling_api::warning::reference());
}

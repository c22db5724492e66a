//! Enables injected defects when built with `STARLING_PLANTED=1`. This is not a cargo feature, because a workspace
//! build would unify the feature into the product.

fn main() {
    println!("cargo:rerun-if-env-changed=STARLING_PLANTED");
    if std::env::var_os("STARLING_PLANTED").is_some_and(|value| !value.is_empty()) {
        println!("cargo:rustc-cfg=starling_planted");
    }
}

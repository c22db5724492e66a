//! Writes seed inputs for the fuzz targets, one directory per target: `cargo run -p starling-testkit --example
//! fuzz_seeds -- fuzz/seeds`

use starling_testkit::fuzzed;
use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let root = env::args_os().nth(1).map(PathBuf::from);
    let root = root.ok_or_else(|| io::Error::other("say into which directory"))?;
    for (target, _) in fuzzed::TARGETS {
        let directory = root.join(target);
        fs::create_dir_all(&directory)?;
        for (number, seed) in fuzzed::seeds::of(target).into_iter().enumerate() {
            fs::write(directory.join(format!("seed-{number}")), seed)?;
        }
    }
    Ok(())
}

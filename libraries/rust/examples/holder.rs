//! Holds two clusters for the lifetime tests of compat/libraries.py.

use std::ffi::c_int;
use std::{env, io, thread};

use chronik_test::{Cluster, Error, Options};

const SIGINT: c_int = 2;

unsafe extern "C" {
    fn signal(number: c_int, handler: extern "C" fn(c_int)) -> usize;
}

extern "C" fn do_nothing(_signal: c_int) {}

fn main() -> Result<(), Error> {
    if env::args().any(|word| word == "handle") {
        // SAFETY: an empty handler is async-signal-safe.
        unsafe { signal(SIGINT, do_nothing) };
    }
    let options = Options {
        nodes: Some(1),
        ..Options::default()
    };
    // A cluster in a static variable outlives the thread of the test that has started it.
    let shared = thread::spawn(move || Cluster::start(options))
        .join()
        .unwrap()?;
    println!("{}", shared.command(&["status"])?);
    let cluster = Cluster::start(options)?;
    for name in ["HOME", "XDG_DATA_HOME", "CHRONIK_BIN"] {
        // SAFETY: no other thread runs.
        unsafe { env::set_var(name, "/dev/null") };
    }
    env::set_current_dir("/").unwrap();
    for _line in io::stdin().lines() {
        println!("{}", cluster.command(&["status"])?);
    }
    Ok(())
}

//! The `narad` executable. See `narad_server::command`.

use std::process::ExitCode;

fn main() -> ExitCode {
    narad_server::command::main()
}

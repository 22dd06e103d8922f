//! The command line of the project tasks.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool speaks")]

use std::process::ExitCode;

use xtask::{dist, tidy};

fn main() -> ExitCode {
    match std::env::args().nth(1).as_deref() {
        Some("tidy") => run_tidy(),
        Some("dist") => run_dist(),
        _ => {
            eprintln!("usage: cargo xtask tidy\n       {}", dist::USAGE);
            ExitCode::from(2)
        }
    }
}

fn run_dist() -> ExitCode {
    let options = dist::Options::parse(std::env::args_os().skip(2));
    match options.and_then(|options| dist::run(&tidy::workspace_root(), &options)) {
        Ok(packages) => {
            for package in packages {
                println!("{}", package.display());
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("dist: {error}");
            if matches!(error, dist::Error::Usage(_)) { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

fn run_tidy() -> ExitCode {
    let tree = match tidy::Tree::read(&tidy::workspace_root()) {
        Ok(tree) => tree,
        Err(error) => {
            eprintln!("the workspace could not be read: {error}");
            return ExitCode::FAILURE;
        }
    };
    let findings = tidy::check(&tree);
    for finding in &findings {
        println!("{finding}");
    }
    let errors = findings.iter().filter(|finding| finding.is_error()).count();
    println!("tidy: {} files, {errors} errors, {} warnings", tree.files.len(), findings.len() - errors);
    if errors == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

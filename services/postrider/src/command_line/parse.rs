//! Parses the command line, with `-o json` before or after the command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use cli::print::{EXIT_REFUSED, Failure, print_errors_as_json};

use super::{Cli, help};

/// Parses `args`. Otherwise prints the help, the version or the error, and returns the exit code.
pub(super) fn parse(args: &[OsString]) -> Result<Cli, ExitCode> {
    let mut command = help::with_help(ignore_empty_variables(Cli::command()));
    let is_json = asks_for_json(args);
    if is_json {
        print_errors_as_json();
        command = json_by_default(command);
    }
    let parsed = command.try_get_matches_from_mut(args).and_then(|matches| {
        if is_json && !prints_json(&command, &matches) {
            let problem = "this command has no JSON output; leave out -o json";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
        }
        Cli::from_arg_matches(&matches)
    });
    parsed.map_err(|error| {
        if is_json && error.use_stderr() {
            let text = error.to_string();
            let problem = text.split("\n\n").next().unwrap_or_default();
            let problem = problem.trim_start_matches("error: ").trim_end();
            return Failure::new(EXIT_REFUSED, problem).print();
        }
        // Help and version are errors to the parser, and go to standard output.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(EXIT_REFUSED))
    })
}

/// Whether the last `-o` says "json". This works without the parser, whose own errors must be JSON too.
fn asks_for_json(args: &[OsString]) -> bool {
    let args = args.iter().filter_map(|arg| arg.to_str());
    let mut args = args.take_while(|arg| *arg != "--");
    let mut format = None;
    while let Some(arg) = args.next() {
        match arg.strip_prefix("--output").or(arg.strip_prefix("-o")) {
            Some("") => format = args.next(),
            Some(value) => format = Some(value.trim_start_matches('=')),
            None => {}
        }
    }
    format == Some("json")
}

/// Treats an empty variable as unset. Scripts and container definitions often write one in place of none.
#[allow(clippy::disallowed_methods, reason = "clap reads these variables itself")]
fn ignore_empty_variables(command: Command) -> Command {
    let command = command.mut_args(|flag| match flag.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => flag.env(None),
        Some(_) | None => flag,
    });
    command.mut_subcommands(ignore_empty_variables)
}

fn json_by_default(command: Command) -> Command {
    let command = command
        .mut_args(|flag| if flag.get_id() == "output" { flag.default_value("json") } else { flag });
    command.mut_subcommands(json_by_default)
}

/// Whether the chosen command can print JSON. `classify` always does.
fn prints_json(command: &Command, matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some(("classify", _)) => true,
        Some((name, matches)) => {
            command.find_subcommand(name).is_some_and(|command| prints_json(command, matches))
        }
        None => command.get_arguments().any(|flag| flag.get_id() == "output"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_output_flag_counts() {
        for (line, expected) in [
            ("-o json top", true),
            ("top -ojson", true),
            ("top --output=json", true),
            ("-o json top --output text", false),
            ("status -- -ojson", false),
            ("tenant add json", false),
        ] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(asks_for_json(&args), expected, "{line}");
        }
    }
}

//! Generates the completion scripts for shells.

use clap::{Command, CommandFactory as _, ValueHint};
use clap_complete::Shell;

use super::Cli;

/// The script that makes `shell` complete commands, flags and paths.
pub(super) fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    let mut command = with_file_hints(Cli::command());
    clap_complete::generate(shell, &mut command, "postrider", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Marks every path as a file. Otherwise the script for bash splits names at spaces, and does not enter directories.
fn with_file_hints(command: Command) -> Command {
    let command = command.mut_args(|flag| match flag.get_value_hint() {
        ValueHint::AnyPath => flag.value_hint(ValueHint::FilePath),
        _ => flag,
    });
    command.mut_subcommands(with_file_hints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_completes_a_file_name_with_a_space() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("my mail.eml"), "").unwrap();
        std::fs::write(dir.path().join("script"), script(Shell::Bash)).unwrap();
        let press_tab = r#"source ./script; COMP_WORDS=(postrider send --raw my); COMP_CWORD=3
            _postrider postrider my --raw; printf '[%s]' "${COMPREPLY[@]}""#;
        let mut bash = std::process::Command::new("bash");
        let output = bash.args(["-c", press_tab]).current_dir(&dir).output();
        let offered = String::from_utf8(output.unwrap().stdout).unwrap();
        assert_eq!(offered, "[my mail.eml]");
    }
}

//! Arguments of `muster exec`, `run` and `cp`.

use std::str::FromStr;

use clap::Args;

use super::Target;

/// `exec`
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster exec -it web sh
  muster exec pg-main -- pg_dump -U postgres -h /run/postgresql shop >shop.sql
  muster exec -i shop/1 -- mariadb <fix.sql

In a terminal the command is interactive; in a script it gets standard input only with -i or -T.
The command is recorded in the audit log: keep secrets out of arguments.")]
pub struct ExecArgs {
    /// A slot such as web/2, or a service: its primary, or else a ready member
    #[arg(value_name = "SERVICE[/SLOT]")]
    pub target: Target,
    /// Exit with the command's exit code; by default, any failure is exit code 1
    #[arg(long)]
    pub exit_code: bool,
    /// The command and its streams
    #[command(flatten)]
    pub program: ProgramArgs,
}

/// `run`
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster run web -- python manage.py shell
  muster run web -- python manage.py loaddata --format json - <data.json

The container has the image and settings that the app is serving with, and gets no traffic. Standard input is always
forwarded, and the exit code is the command's. The command is recorded in the audit log: keep secrets out of arguments.")]
pub struct RunArgs {
    /// The app, or a slot such as web/2 to mount that member's volumes
    #[arg(value_name = "SERVICE[/SLOT]")]
    pub target: Target,
    /// Run the command directly, not as the arguments of the app's entrypoint
    #[arg(long)]
    pub no_entrypoint: bool,
    /// Accepted as in Docker Compose; the container is always removed
    #[arg(long, hide = true)]
    pub rm: bool,
    /// The command and its streams
    #[command(flatten)]
    pub program: ProgramArgs,
}

// Options that `exec` and `run` share. A doc comment here would become their description.
#[derive(Debug, Args)]
pub struct ProgramArgs {
    /// Forward standard input even if it is not a terminal
    #[arg(short, long, alias = "interactive")]
    pub input: bool,
    /// Allocate a terminal also in a script, unless input is forwarded
    #[arg(short, long)]
    pub tty: bool,
    /// Never allocate a terminal, and forward standard input
    #[arg(short = 'T', long, conflicts_with = "tty")]
    pub no_tty: bool,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "CMD")]
    pub argv: Vec<String>,
}

/// `cp`
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster cp web:/data/report.csv .
  muster cp ./fixtures web/2:/tmp
  muster cp web:/data/. backup         the directory's contents

Paths follow the rules of `docker cp`. The image needs `tar`. A service stands for the member that `exec` selects.")]
pub struct CpArgs {
    /// A local path, a member's path such as web:/data or web/2:/data, or - for a tar archive on standard input
    pub source: Location,
    /// The same; - writes a tar archive to standard output
    pub destination: Location,
}

/// One side of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path on this machine, or `-`.
    Local(String),
    /// An absolute path in a member.
    Member(Target, String),
}

impl FromStr for Location {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':').filter(|_| !text.starts_with(['/', '.'])) {
            None if !text.is_empty() => Ok(Self::Local(text.to_owned())),
            None | Some((_, "")) => Err("the path is empty".to_owned()),
            Some((target, path)) => {
                let advise = |error| format!("{error}; begin a local path that has a colon with ./");
                Ok(Self::Member(
                    target.parse().map_err(advise)?,
                    format!("/{}", path.trim_start_matches('/')),
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn options_after_the_program_belong_to_it() {
        for line in ["-it web ls -v -o", "-i -t web -- ls -v -o", "web/1 -it -- ls -v -o"] {
            let cli = Cli::try_parse_from(format!("muster exec {line}").split(' ')).unwrap();
            let Command::Exec(ExecArgs { program, .. }) = cli.command else { panic!("{line}") };
            assert!(program.input && program.tty && !cli.globals.verbose, "{line}");
            assert_eq!(program.argv, ["ls", "-v", "-o"]);
        }
    }

    #[test]
    fn a_colon_names_a_member_unless_the_path_is_explicitly_local() {
        assert_eq!("web/2:a:b".parse(), Ok(Location::Member("web/2".parse().unwrap(), "/a:b".to_owned())));
        assert_eq!("./web:a".parse(), Ok(Location::Local("./web:a".to_owned())));
        assert!(["", "web:", "A B:c"].iter().all(|text| text.parse::<Location>().is_err()));
    }
}

//! Keeps secrets out of commands. References work only in variables and files, so a shell must pass them on.

use super::{Context, names, vocabulary};
use crate::import::marks::{self, Piece};
use crate::import::model::{App, Check, Text};

const SHELLS: [&str; 4] = ["sh", "bash", "ash", "dash"];
/// Programs that an image's entrypoint runs as they are; any other first word may be a subcommand.
const PROGRAMS: [&str; 14] = [
    "redis-server",
    "valkey-server",
    "node",
    "npm",
    "python",
    "python3",
    "java",
    "bundle",
    "php",
    "gunicorn",
    "uvicorn",
    "celery",
    "psql",
    "mysql",
];

pub fn move_secrets(cx: &mut Context<'_>, app: &mut App) {
    let mut env = std::mem::take(&mut app.env);
    if let Some(Check::Exec(argv)) = app.probe.as_mut().map(|probe| &mut probe.check) {
        through_shell(argv, &mut env, true);
    }
    let has_secret = |argv: &[Text]| argv.iter().any(|text| marks::has_reference(&text.value));
    match &mut app.entrypoint {
        Some(entrypoint)
            if !entrypoint.is_empty() && (has_secret(entrypoint) || has_secret(&app.command)) =>
        {
            entrypoint.append(&mut app.command);
            let origin = entrypoint[0].origin.clone();
            through_shell(entrypoint, &mut env, true);
            cx.report
                .changed(&origin, "a shell passes the secret from a variable, so the image must have `sh`");
        }
        _ if has_secret(&app.command) => {
            let (origin, first) = (app.command[0].origin.clone(), &app.command[0].value);
            let is_program =
                first.contains('/') && !first.starts_with('-') || PROGRAMS.contains(&first.as_str());
            match through_shell(&mut app.command, &mut env, is_program) {
                true => cx.report.changed(&origin, "a shell passes the secret from a variable, so the image must have `sh`"),
                false => cx.report.todo(
                    &origin,
                    "a command cannot hold a secret, so the $NAME in it is not expanded. Pass the secret in the variable or file that the app reads, or run the app through `sh -c`",
                ),
            }
        }
        _ => {}
    }
    app.env = env;
}

/// Replaces the references by variables, and returns whether a shell expands them.
fn through_shell(argv: &mut Vec<Text>, env: &mut Vec<Text>, may_wrap: bool) -> bool {
    let Some(first) =
        argv.first().filter(|_| argv.iter().any(|text| marks::has_reference(&text.value))).cloned()
    else {
        return true;
    };
    let is_shell = SHELLS.contains(&first.value.rsplit('/').next().unwrap_or_default());
    let script = argv
        .iter()
        .position(|text| text.value.starts_with('-') && text.value.ends_with('c'))
        .map(|at| at + 1);
    let is_in_script = |script: &usize| {
        argv.iter().enumerate().all(|(at, text)| at == *script || !marks::has_reference(&text.value))
    };
    if let Some(script) = script.filter(|script| is_shell && is_in_script(script)) {
        argv[script].value = expand_in_script(&argv[script], env);
    } else if may_wrap || is_shell {
        let quoted = |text: &Text| {
            let value = marks::map_literals(&text.value, |literal| {
                match literal.is_empty() && !text.value.is_empty() {
                    true => String::new(),
                    false => shlex::try_quote(literal).unwrap_or_default().into_owned(),
                }
            });
            marks::map(&value, |piece| variable(piece, text, env).map(|name| format!("\"${name}\"")))
        };
        let script = format!("exec {}", argv.iter().map(quoted).collect::<Vec<_>>().join(" "));
        *argv = ["sh", "-c", &script].map(|word| Text::new("", word, &first.origin)).to_vec();
    } else {
        for text in argv {
            text.value =
                marks::map(&text.value, |piece| variable(piece, text, env).map(|name| format!("${name}")));
        }
        return false;
    }
    true
}

/// Closes and reopens the script's own quotes around each variable.
fn expand_in_script(script: &Text, env: &mut Vec<Text>) -> String {
    let (mut quote, mut escaped) = (None, false);
    marks::map(&script.value, |piece| {
        if let Piece::Literal(text) = piece {
            for c in text.chars() {
                match (quote, c) {
                    _ if std::mem::take(&mut escaped) => {}
                    (None | Some('"'), '\\') => escaped = true,
                    (None, '"' | '\'') => quote = Some(c),
                    (Some(open), _) if open == c => quote = None,
                    _ => {}
                }
            }
        }
        let name = variable(piece, script, env)?;
        Some(match quote {
            Some('"') => format!("${{{name}}}"),
            Some(_) => format!("'\"${name}\"'"),
            None => format!("\"${name}\""),
        })
    })
}

/// The variable that holds a reference. It is added if there is none.
fn variable(piece: Piece<'_>, text: &Text, env: &mut Vec<Text>) -> Option<String> {
    let Piece::Reference(body) = piece else { return None };
    let value = marks::reference(body);
    if let Some(known) = env.iter().find(|known| known.value == value && !known.name.contains(['.', '-'])) {
        return Some(known.name.clone());
    }
    let wanted = vocabulary::words(body).join("_");
    let name = names::unique(&wanted, |name| env.iter().any(|known| known.name == name.replace('-', "_")))
        .replace('-', "_");
    env.push(Text::new(&name, value, &text.origin));
    Some(name)
}

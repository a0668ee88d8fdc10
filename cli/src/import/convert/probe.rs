//! Turns a health check into a probe.

use muster_model::spec::Span;
use muster_model::time::Millis;

use super::{Context, values};
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::model::{App, Check, Field, Probe, Setting};

/// Muster's default for `update.deadline`.
const DEADLINE_MS: u64 = 300_000;

pub fn read(cx: &mut Context<'_>, service: &Node, app: &mut App) {
    let Some(section) = service.open("healthcheck") else { return };
    let test = section.take("test");
    let words = match test {
        Some(node) if node.raw().is_some() => {
            vec!["CMD-SHELL".to_owned(), node.raw().unwrap_or_default().to_owned()]
        }
        _ => test.and_then(syntax::arguments).unwrap_or_default(),
    };
    if section.take("disable").is_some_and(Node::is_true) || words.first().is_some_and(|word| word == "NONE")
    {
        section.consume();
        return;
    }
    let Some(test) = test else {
        return cx
            .report
            .left_out(&section.consume().origin, "the image's own health check is not used; add a `probe`");
    };
    let (argv, simple) = match words.split_first() {
        Some((form, argv @ [_, ..])) if form == "CMD" => (argv.to_vec(), Some(argv.to_vec())),
        Some((form, script @ [_, ..])) if form == "CMD-SHELL" => {
            let script = script.join(" ");
            (vec!["/bin/sh".to_owned(), "-c".to_owned(), script.clone()], simple_command(&script))
        }
        _ => {
            return cx.report.fail(
                &test.origin,
                "invalid health check",
                "write [CMD, PROGRAM, ...], [CMD-SHELL, SCRIPT] or a string",
            );
        }
    };
    if let Some(port) = simple.as_deref().and_then(local_port) {
        app.listen(port);
    }
    // An HTTP probe would differ from the command: it accepts no redirect, and does not come from localhost.
    let check = Check::Exec(values::with_options(argv, test));
    cx.report.changed(
        &test.origin,
        "becomes a probe: a member that fails it is not ready, and is restarted after a minute",
    );
    let mut timing = |key, name, default: &str| {
        Field::new(name, values::span(cx, section.take(key)).unwrap_or_else(|| Setting::bare(default)))
    };
    let timing = vec![timing("interval", "every", "5s"), timing("timeout", "timeout", "30s")];
    app.probe = Some(Probe { check, timing, comment: None });
    if let Some(node) = section.take("start_period") {
        let allowed = values::milliseconds(cx, Some(node))
            .unwrap_or(0)
            .saturating_mul(2)
            .clamp(DEADLINE_MS, 86_400_000);
        let deadline = Span(Millis(allowed));
        if allowed > DEADLINE_MS {
            app.fields.push(Field::new("update", Setting::map([("deadline", Setting::bare(deadline))])));
        }
        cx.report
            .changed(&node.origin, format!("a member has {deadline} to become ready (`update.deadline`)"));
    }
}

/// The words of a script that is one command, apart from discarding its output and `|| exit 1`.
fn simple_command(script: &str) -> Option<Vec<String>> {
    let mut rest = script.trim();
    for ending in ["|| exit 1", "|| false", "2>&1", "> /dev/null", ">/dev/null"] {
        rest = rest.strip_suffix(ending).unwrap_or(rest).trim_end();
    }
    if rest.contains(['|', '&', ';', '$', '`', '<', '>', '\n']) { None } else { syntax::split(rest) }
}

/// The port of a plain `curl` or `wget` of localhost.
fn local_port(argv: &[String]) -> Option<u16> {
    let (program, arguments) = argv.split_first()?;
    let (letters, flags, with_value): (&str, &[&str], &[&str]) = match program.rsplit('/').next()? {
        "curl" => (
            "fsS",
            &["--fail", "--silent", "--show-error"],
            &["-o", "--output", "-m", "--max-time", "--noproxy"],
        ),
        "wget" => (
            "qS",
            &["--quiet", "--spider", "--no-verbose", "-nv", "-O-", "-qO-"],
            &["-O", "-qO", "-T", "-t", "--tries", "--timeout"],
        ),
        _ => return None,
    };
    let (mut url, mut arguments) = (None, arguments.iter());
    while let Some(argument) = arguments.next() {
        let name = argument.split('=').next()?;
        match argument.strip_prefix('-') {
            None if url.is_none() => url = Some(argument),
            Some(_) if with_value.contains(&argument.as_str()) => drop(arguments.next()?),
            Some(short)
                if flags.contains(&name)
                    || with_value.contains(&name)
                    || short.chars().all(|c| letters.contains(c)) => {}
            _ => return None,
        }
    }
    let rest = url?.strip_prefix("http://").unwrap_or(url?);
    let authority = rest.split('/').next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
    port.parse().ok().filter(|port| *port > 0 && ["localhost", "127.0.0.1", "0.0.0.0"].contains(&host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_request_to_localhost_declares_a_port() {
        let request = |script| local_port(&simple_command(script)?);
        assert_eq!(request("curl -fsS http://localhost:3000/up || exit 1"), Some(3000));
        assert_eq!(request("wget -q --tries=1 -O /dev/null 127.0.0.1"), Some(80));
        for script in [
            "curl -fL localhost",
            "curl localhost | grep ok",
            "curl https://localhost",
            "curl -u a:b localhost",
            "curl db:80",
            "curl localhost:$PORT",
        ] {
            assert_eq!(request(script), None, "{script}");
        }
    }
}

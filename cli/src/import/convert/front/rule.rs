//! Parses the rule of a Traefik router, in the syntax of version 2 or 3.

const DEPTH_MAX: usize = 16;
const MATCHES_MAX: usize = 64;

/// One alternative of a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Match {
    pub host: Option<String>,
    pub path: Option<String>,
    /// `Path` instead of `PathPrefix`.
    pub exact: bool,
}

/// The alternatives of a rule, or `None` if it matches on anything but hosts and paths.
pub fn parse(rule: &str) -> Option<Vec<Match>> {
    let mut parser = Parser { rest: rule };
    parser.any(0).filter(|_| parser.rest.trim().is_empty())
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn any(&mut self, depth: usize) -> Option<Vec<Match>> {
        let mut matches = self.all(depth)?;
        while self.eat("||") {
            matches.extend(self.all(depth)?);
        }
        (matches.len() <= MATCHES_MAX).then_some(matches)
    }

    fn all(&mut self, depth: usize) -> Option<Vec<Match>> {
        let mut matches = self.term(depth)?;
        while self.eat("&&") {
            let others = self.term(depth).filter(|others| others.len() * matches.len() <= MATCHES_MAX)?;
            matches = matches
                .iter()
                .flat_map(|one| others.iter().map(move |other| both(one, other)))
                .collect::<Option<_>>()?;
        }
        Some(matches)
    }

    fn term(&mut self, depth: usize) -> Option<Vec<Match>> {
        if depth < DEPTH_MAX && self.eat("(") {
            return self.any(depth + 1).filter(|_| self.eat(")"));
        }
        let (name, rest) = self.rest.split_once('(')?;
        self.rest = rest;
        let mut matches = Vec::new();
        loop {
            let quote = ["`", "\""].into_iter().find(|quote| self.eat(quote))?;
            let (value, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            let value = Some(value.to_owned());
            matches.push(match name.trim().to_ascii_lowercase().as_str() {
                "host" | "hostheader" => Match { host: value, ..Match::default() },
                "pathprefix" => Match { path: value, ..Match::default() },
                "path" => Match { path: value, exact: true, host: None },
                _ => return None,
            });
            if !self.eat(",") {
                return self.eat(")").then_some(matches);
            }
        }
    }
}

fn both(one: &Match, other: &Match) -> Option<Match> {
    let overlaps = one.host.is_some() && other.host.is_some() || one.path.is_some() && other.path.is_some();
    (!overlaps).then(|| Match {
        host: one.host.as_ref().or(other.host.as_ref()).cloned(),
        path: one.path.as_ref().or(other.path.as_ref()).cloned(),
        exact: one.exact || other.exact,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_paths_are_multiplied_out() {
        let shown = |rule| {
            let show = |one: Match| one.host.unwrap_or_default() + &one.path.unwrap_or_default();
            parse(rule).map(|matches| matches.into_iter().map(show).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(shown("Host(`a`, `b`) && (PathPrefix(`/x`) || Path(\"/y\"))").unwrap(), "a/x a/y b/x b/y");
        assert_eq!(shown("Host(`a`) || Host(`b`) && PathPrefix(`/x`)").unwrap(), "a b/x");
        for rule in [
            "Host(`a`) && !PathPrefix(`/x`)",
            "Host(`a`) && Method(`GET`)",
            "HostRegexp(`.+`)",
            "Host(`a`",
            "",
            &"(".repeat(99),
        ] {
            assert_eq!(shown(rule), None, "{rule}");
        }
    }
}

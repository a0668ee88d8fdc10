//! Finds and combines the files of a project.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::input::{self, Budget, Unreadable};
use super::interpolate::{Interpolation, Variables};
use super::node::{Node, Value};
use super::select::{self, PROFILES, PROJECT_NAME};
use super::{Project, dotenv, is_enabled, merge, scalars, yaml};
use crate::import::Options;
use crate::import::report::{Error, Origin, Report, Source};

const FILE_HELP: &str = "name a Compose file, or the directory that contains it";
const SERVICES_MAX: usize = 200;
/// Files that are read, counting each use of one.
const READS_MAX: usize = 1_000;
/// Levels of `include` and `extends`.
const DEPTH_MAX: usize = 16;

pub fn load(options: &Options, report: &mut Report) -> Result<Project, Error> {
    let mut loader = Loader {
        report,
        budget: Budget::default(),
        required: BTreeSet::new(),
        reads: 0,
        named: BTreeMap::new(),
        profiles: Vec::new(),
    };
    let env_files = select::env_files(options)?;
    let mut read = |outer: &Variables, directory: Option<&Path>| match env_files.as_ref().zip(directory) {
        Some((files, directory)) => loader.variables(outer, files, directory),
        None => Ok(outer.clone()),
    };
    // The working directory's `.env` can select files elsewhere, and takes precedence over the `.env` beside those.
    let working = select::working_directory(options);
    let early = read(&options.environment, working.as_deref())?;
    let files = select::files(options, &early)?;
    let directory = files.first().and_then(|first| first.parent()).map(Path::to_owned).unwrap_or_default();
    let mut variables = read(&early, (working.as_ref() != Some(&directory)).then_some(&directory))?;
    select::report_unapplied(options, &early, &variables, loader.report);
    let written = loader.read_named(&files, &variables)?;
    let name = variables.get(PROJECT_NAME).filter(|name| !name.is_empty()).cloned().or(written);
    let name = name.unwrap_or_else(|| name_of(&directory));
    let normalized =
        name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    variables.insert(PROJECT_NAME.to_owned(), normalized.trim_start_matches(['_', '-']).to_owned());
    loader.profiles = match variables.get(PROFILES) {
        Some(list) if options.profiles.is_empty() => {
            list.split(',').map(|name| name.trim().to_owned()).collect()
        }
        _ => options.profiles.clone(),
    };
    let mut root = loader.project(&files, &directory, &variables, None, 0)?;
    root.locate("", "");
    match root.peek_entries("services").len() {
        0 => {
            return Err(root
                .origin
                .error("the file has no services", "list them under a top-level `services:` key"));
        }
        1..=SERVICES_MAX => {}
        _ => {
            return Err(root
                .origin
                .error(format!("more than {SERVICES_MAX} services"), "import it in parts"));
        }
    }
    root.take("name");
    let files = files.iter().map(|path| path.display().to_string()).collect();
    Ok(Project { name, files, root, variables, required: loader.required, profiles: loader.profiles })
}

fn name_of(directory: &Path) -> String {
    let absolute = directory.join(".").canonicalize().unwrap_or_default();
    absolute.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

struct Loader<'a> {
    report: &'a mut Report,
    budget: Budget,
    required: BTreeSet<String>,
    reads: usize,
    /// The text of the files on the command line, which may be pipes and are read only once.
    named: BTreeMap<PathBuf, String>,
    profiles: Vec<String>,
}

impl Loader<'_> {
    fn interpolate<T>(&mut self, variables: &Variables, work: impl FnOnce(&mut Interpolation<'_>) -> T) -> T {
        let lookup = |name: &str| variables.get(name).cloned();
        work(&mut Interpolation { lookup: &lookup, required: &mut self.required, budget: &mut self.budget })
    }

    fn count_read(&mut self, origin: &Origin) -> Result<(), Error> {
        self.reads += 1;
        if self.reads > READS_MAX {
            return Err(
                origin.error(format!("the project reads more than {READS_MAX} files"), "import it in parts")
            );
        }
        Ok(())
    }

    /// The variables for interpolation. The environment wins over the files, and a later file over an earlier one.
    fn variables(
        &mut self,
        outer: &Variables,
        files: &[PathBuf],
        directory: &Path,
    ) -> Result<Variables, Error> {
        let default = [directory.join(".env")];
        let mut variables = outer.clone();
        for path in if files.is_empty() { &default } else { files } {
            let origin = Origin::named(path.display().to_string());
            let text = match input::read_text(path) {
                Ok(text) => text,
                Err(Unreadable::Missing | Unreadable::Special) if files.is_empty() => continue,
                Err(why) => {
                    return Err(
                        origin.error(format!("the file {why}"), "name a text file of NAME=value lines")
                    );
                }
            };
            let entries = self.interpolate(&variables, |with| dotenv::parse(&text, &origin, false, with))?;
            for (name, node) in entries.iter().filter(|(name, _)| !outer.contains_key(name)) {
                variables.extend(node.raw().map(|value| (name.clone(), value.to_owned())));
            }
        }
        Ok(variables)
    }

    /// Reads the files on the command line. Returns their last `name`, to which all of them can refer.
    fn read_named(&mut self, files: &[PathBuf], variables: &Variables) -> Result<Option<String>, Error> {
        let (mut name, mut budget) = (None, Budget::default());
        for path in files {
            let origin = Origin::named(path.display().to_string());
            let read = if path == Path::new("-") {
                input::decode(std::io::stdin().lock())
            } else {
                File::open(path).map_err(Unreadable::from).and_then(input::decode)
            };
            let text = read.map_err(|why| origin.error(format!("the file {why}"), FILE_HELP))?;
            for mut document in yaml::parse(&text, &origin.source, &mut budget)? {
                let Some(mut node) = document.remove("name") else { continue };
                self.interpolate(variables, |with| with.tree(&mut node))?;
                name = Some(node.text()).filter(|name| !name.is_empty()).or(name);
            }
            self.named.entry(path.clone()).or_insert(text);
        }
        Ok(name)
    }

    /// Merges files that share a project directory. `from` is the entry of `include` that names them.
    fn project(
        &mut self,
        files: &[PathBuf],
        directory: &Path,
        variables: &Variables,
        from: Option<&Origin>,
        depth: usize,
    ) -> Result<Node, Error> {
        let mut root = Node::default();
        for path in files {
            for mut document in self.documents(path, directory, variables, from)? {
                self.extend_all(&mut document, variables)?;
                let includes = document.remove("include").unwrap_or_default();
                if includes.raw().is_some() || !includes.entries().is_empty() {
                    return Err(includes.origin.error("expected a list", "write `include: [FILE]`"));
                }
                for entry in includes.items() {
                    let included = self.include(entry, variables, depth)?;
                    merge::merge(&mut root, included, "");
                }
                merge::merge(&mut root, document, "");
            }
        }
        merge::apply_resets(&mut root);
        root.origin = Origin::named(files.first().map(|path| path.display().to_string()).unwrap_or_default());
        if let Some(Node { value: Value::Map(services), .. }) = root.get_mut("services") {
            for (_, service) in services {
                if is_enabled(&self.profiles, service) {
                    self.environment(service, variables)?;
                }
            }
        }
        Ok(root)
    }

    /// The interpolated and normalized documents of one file.
    fn documents(
        &mut self,
        path: &Path,
        directory: &Path,
        variables: &Variables,
        from: Option<&Origin>,
    ) -> Result<Vec<Node>, Error> {
        let name = path.display().to_string();
        let whole = Origin::named(&name);
        self.count_read(from.unwrap_or(&whole))?;
        let text = match from {
            Some(from) => input::read_text(path).map_err(|why| {
                from.error(format!("{name} {why}"), "correct the path; remote files are not fetched")
            })?,
            None => self.named.get(path).cloned().unwrap_or_default(),
        };
        let source = Arc::new(Source { name, directory: directory.to_owned() });
        let mut documents = yaml::parse(&text, &source, &mut self.budget)?;
        for document in &mut documents {
            document.locate("", "");
            let Value::Map(sections) = &mut document.value else {
                return Err(document.origin.error("expected a mapping with a `services:` key", FILE_HELP));
            };
            // These only hold anchors, which are resolved by now.
            sections.retain(|(key, _)| !key.starts_with("x-"));
            scalars::convert(document, self.report);
            self.interpolate(variables, |with| with.tree(document))?;
            match document.get_mut("services") {
                Some(Node { value: Value::Map(services), .. }) => {
                    services.iter_mut().try_for_each(|(_, service)| merge::normalize(service))?;
                }
                Some(other) if !other.is_null() => {
                    return Err(other
                        .origin
                        .error("expected a mapping", "write each service as `NAME:` with its keys below"));
                }
                _ => {}
            }
        }
        Ok(documents)
    }

    fn include(&mut self, entry: &Node, outer: &Variables, depth: usize) -> Result<Node, Error> {
        if depth >= DEPTH_MAX {
            return Err(entry.origin.error("`include` is circular or nested too deeply", "remove the cycle"));
        }
        let paths = |node: Option<&Node>| -> Vec<PathBuf> {
            let scalars =
                node.map(Node::descendants).unwrap_or_default().into_iter().filter(|one| one.raw().is_some());
            scalars.map(|one| one.path(&one.text())).collect()
        };
        let files = paths(if entry.raw().is_some() { Some(entry) } else { entry.peek("path") });
        let first = files.first().ok_or_else(|| entry.origin.error("no file is named", "add `path:`"))?;
        let directory = paths(entry.peek("project_directory")).pop();
        let directory = directory.or_else(|| first.parent().map(Path::to_owned)).unwrap_or_default();
        let variables = self.variables(outer, &paths(entry.peek("env_file")), &directory)?;
        let mut included = self.project(&files, &directory, &variables, Some(&entry.origin), depth + 1)?;
        included.remove("name");
        Ok(included)
    }

    fn extend_all(&mut self, document: &mut Node, variables: &Variables) -> Result<(), Error> {
        let extending =
            document.peek_entries("services").iter().filter(|(_, service)| service.peek("extends").is_some());
        let resolved = extending
            .map(|(name, service)| Ok((name.clone(), self.extend(service, document, variables, 0)?)));
        for (name, service) in resolved.collect::<Result<Vec<_>, Error>>()? {
            if let Some(slot) = document.get_mut("services").and_then(|services| services.get_mut(&name)) {
                *slot = service;
            }
        }
        Ok(())
    }

    /// A service merged over the one that it extends.
    fn extend(
        &mut self,
        service: &Node,
        document: &Node,
        variables: &Variables,
        depth: usize,
    ) -> Result<Node, Error> {
        self.budget.spend(service.size(), &service.origin)?;
        let mut own = service.clone();
        let Some(extends) = own.remove("extends") else { return Ok(own) };
        if depth >= DEPTH_MAX {
            return Err(extends
                .origin
                .error("`extends` is circular or nested too deeply", "remove the cycle"));
        }
        let name = extends.peek("service").unwrap_or(&extends).text();
        let other = match extends.peek("file").map(|file| file.path(&file.text())) {
            Some(path) => {
                let directory = path.parent().map(Path::to_owned).unwrap_or_default();
                Some(
                    self.documents(&path, &directory, variables, Some(&extends.origin))?
                        .pop()
                        .unwrap_or_default(),
                )
            }
            None => None,
        };
        let document = other.as_ref().unwrap_or(document);
        let base = document.peek("services").and_then(|services| services.peek(&name)).ok_or_else(|| {
            extends
                .origin
                .error(format!("there is no service `{name}` to extend"), "correct `service` or `file`")
        })?;
        let mut merged = self.extend(base, document, variables, depth + 1)?;
        let origin = own.origin.clone();
        merge::merge(&mut merged, own, "");
        merged.origin = origin;
        Ok(merged)
    }

    /// Replaces `env_file` and `environment` by one mapping, and passes through the variables that have no value.
    fn environment(&mut self, service: &mut Node, variables: &Variables) -> Result<(), Error> {
        let (mut all, mut visible) = (Vec::new(), variables.clone());
        for entry in service.remove("env_file").unwrap_or_default().items() {
            let path = entry.path(&entry.peek("path").unwrap_or(entry).text());
            let origin = Origin::named(path.display().to_string());
            self.count_read(&entry.origin)?;
            let text = match input::read_text(&path) {
                Ok(text) => text,
                Err(Unreadable::Missing) if entry.peek("required").is_some_and(Node::is_false) => continue,
                Err(Unreadable::Missing) => {
                    let message =
                        format!("{origin} does not exist, so its variables are missing. {}", remedy(&path));
                    self.report.todo(&entry.origin, message);
                    continue;
                }
                Err(why) => {
                    return Err(entry
                        .origin
                        .error(format!("{origin} {why}"), "name a text file of NAME=value lines"));
                }
            };
            let raw = entry.peek_text("format") == "raw";
            let entries = self.interpolate(&visible, |with| dotenv::parse(&text, &origin, raw, with))?;
            for (name, node) in entries.iter().filter(|(name, _)| !variables.contains_key(name)) {
                visible.extend(node.raw().map(|value| (name.clone(), value.to_owned())));
            }
            all.extend(entries);
        }
        let written =
            service.remove("environment").unwrap_or_else(|| Node::new(Value::Null, service.origin.clone()));
        all.extend(written.entries().iter().cloned());
        for (name, node) in all.iter_mut().filter(|(_, node)| node.is_null()) {
            node.value = variables.get(name).cloned().map_or(Value::Null, Value::Scalar);
        }
        if let Value::Map(entries) = &mut service.value {
            entries.push((
                "environment".to_owned(),
                Node::new(Value::Map(merge::last_wins(all)), written.origin),
            ));
        }
        Ok(())
    }
}

fn remedy(missing: &Path) -> String {
    let examples =
        ["example", "sample", "dist", "template"].map(|ending| format!("{}.{ending}", missing.display()));
    match examples.iter().find(|example| Path::new(example).is_file()) {
        Some(example) => format!("Create it from {example} and import again"),
        None => "Create it and import again".to_owned(),
    }
}

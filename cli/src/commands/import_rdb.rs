//! `muster import rdb`: prints the commands that re-create the keys of a Redis dump. Needs no platform.

use std::fs::File;
use std::io::{BufReader, Seek};

use anyhow::{Context, Result};

use crate::app::App;
use crate::args::RdbArgs;
use crate::exit::{Exit, Failure};
use crate::rdb::{self, Contents};

/// The code of a dump that cannot be converted.
const INVALID_RDB: &str = "invalid-rdb";
/// The bytes that are collected before they are written.
const BATCH: usize = 64 << 10;

pub fn run(app: &App, args: &RdbArgs) -> Result<Exit> {
    let path = args.file.display();
    let mut file = File::open(&args.file).with_context(|| format!("cannot read {path}"))?;
    // The whole file is checked first, so that nothing of a damaged one reaches a server.
    let contents = rdb::convert(BufReader::new(&file), args.database, |_| Ok(())).map_err(|error| {
        Failure::new(Exit::Error, format!("{path}: {error:#}"))
            .code(INVALID_RDB)
            .hint("make an uncompressed dump with `redis-cli --rdb FILE` or BGSAVE")
    })?;
    if app.console.is_json() || app.console.out_is_terminal {
        let hint = "pipe it into `muster exec -i SERVICE/SLOT -- sh /muster/load.sh`, without `-o json`";
        describe(app, &contents, args.database);
        return Err(Failure::new(Exit::Error, "the output is binary").hint(hint).into());
    }
    file.rewind().with_context(|| format!("{path} must be a regular file, because it is read twice"))?;
    describe(app, &contents, args.database);
    let mut batch = Vec::new();
    rdb::convert(BufReader::new(&file), args.database, |command| {
        batch.extend_from_slice(command);
        if batch.len() >= BATCH {
            app.console.raw(&batch)?;
            batch.clear();
        }
        Ok(())
    })?;
    app.console.raw(&batch)?;
    Ok(Exit::Ok)
}

fn describe(app: &App, contents: &Contents, only: Option<u64>) {
    for (database, keys) in &contents.keys {
        let target = if only.is_some_and(|only| only != 0) { ", moved to database 0" } else { "" };
        app.console.note(format!("Keys in database {database}: {keys}{target}"));
    }
    for (count, what) in [
        (contents.libraries, "Function libraries"),
        (contents.expiring_fields, "Hashes with expiring fields, which need Redis 8"),
        (contents.of_modules, "Keys that need a module in the target"),
    ] {
        if count > 0 {
            app.console.note(format!("{what}: {count}"));
        }
    }
}

//! The address of a backup repository.

use std::net::Ipv4Addr;

/// The region of a repository whose spec names none.
pub const DEFAULT_REGION: &str = "us-east-1";
/// Longest address, in bytes. S3 limits a key to 1024, and the backup tools add their own paths.
const URL_LEN_MAX: usize = 512;
const FORM: &str = "write https://HOST[:PORT]/BUCKET[/PATH], for example https://s3.example.com/backups/prod";

/// The parts of `https://HOST[:PORT]/BUCKET[/PATH]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    /// A DNS name in lower case, or an IPv4 address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The bucket.
    pub bucket: String,
    /// The prefix in the bucket, without a leading or trailing slash; it can be empty.
    pub path: String,
}

/// Why a text is not a repository's address. It never quotes the text, which may contain credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidRepository {
    /// What is wrong.
    pub message: &'static str,
    /// How to fix it.
    pub help: &'static str,
}

impl std::fmt::Display for InvalidRepository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.message, self.help)
    }
}

impl std::error::Error for InvalidRepository {}

const fn require(holds: bool, message: &'static str, help: &'static str) -> Result<(), InvalidRepository> {
    if holds { Ok(()) } else { Err(InvalidRepository { message, help }) }
}

impl Repository {
    /// Parses an address. A trailing slash and the case of the scheme and host are ignored.
    ///
    /// # Errors
    /// The text has another form, or a character that the backup tools would interpret.
    pub fn parse(url: &str) -> Result<Self, InvalidRepository> {
        require(url.len() <= URL_LEN_MAX, "the address is longer than 512 bytes", "use a shorter path")?;
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        require(
            !rest.contains('@'),
            "the address must not contain credentials",
            "remove them, and run `muster secret set backup-access-key` and `muster secret set backup-secret-key`",
        )?;
        check_scheme(&scheme.to_ascii_lowercase())?;
        require(!rest.contains(['?', '#']), "the address must not have a query or a fragment", FORM)?;
        let (authority, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = parse_authority(authority)?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        require(
            !bucket.is_empty(),
            "the address names no bucket",
            "write the bucket after the host, not in it: https://s3.example.com/BUCKET",
        )?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        require(
            (3..=63).contains(&bucket.len())
                && bucket.chars().all(is_plain)
                && bucket.starts_with(|c: char| c.is_ascii_alphanumeric()),
            "invalid bucket name",
            "use 3 to 63 letters, digits, dots and hyphens",
        )?;
        let path = path.trim_end_matches('/');
        let is_segment = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(is_plain);
        require(
            path.is_empty() || path.split('/').all(is_segment),
            "invalid path in the bucket",
            "use letters, digits, `.`, `_` and `-` between single slashes, and no `.` or `..` segment",
        )?;
        Ok(Self { host, port, bucket: bucket.to_owned(), path: path.to_owned() })
    }

    /// `https://HOST:PORT`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("https://{}:{}", self.host, self.port)
    }
}

fn check_scheme(scheme: &str) -> Result<(), InvalidRepository> {
    require(
        scheme != "s3",
        "an s3:// address does not name the server",
        "write https://ENDPOINT/BUCKET[/PATH]; for AWS, https://s3.REGION.amazonaws.com/BUCKET, and set `region`",
    )?;
    require(
        scheme != "http",
        "the repository must be reached over HTTPS",
        "write https://; if a private CA signed the server's certificate, put that CA's certificate in `ca`",
    )?;
    require(scheme == "https", "expected the HTTPS address of an S3-compatible bucket", FORM)
}

fn parse_authority(authority: &str) -> Result<(String, u16), InvalidRepository> {
    require(!authority.starts_with('['), "containers have no IPv6", "use a name or an IPv4 address")?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, "443"));
    let port = port.parse().unwrap_or(0);
    require(port > 0, "invalid port", "use 1 to 65535")?;
    let host = host.to_ascii_lowercase();
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    require(host.len() <= 253 && host.split('.').all(is_label), "invalid host name", FORM)?;
    let is_local = |ip: Ipv4Addr| ip.is_loopback() || ip.is_unspecified() || ip.is_link_local();
    require(
        host != "localhost" && !host.parse().is_ok_and(is_local),
        "a backup container cannot reach a loopback or link-local address",
        "use an address that every host can reach",
    )?;
    Ok((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_address_are_equal() {
        let plain = Repository::parse("https://s3.example.com/backups/prod/eu").unwrap();
        assert_eq!(plain.endpoint(), "https://s3.example.com:443");
        assert_eq!((plain.bucket.as_str(), plain.path.as_str()), ("backups", "prod/eu"));
        assert_eq!(Repository::parse("HTTPS://S3.example.com:443/backups/prod/eu/"), Ok(plain));
        assert_eq!(Repository::parse("https://10.0.0.9:9000/backups/").unwrap().path, "");
    }

    #[test]
    fn each_error_names_its_cause() {
        for (url, cause) in [
            ("s3://backups/prod", "does not name the server"),
            ("http://s3.example.com/backups", "over HTTPS"),
            ("s3.example.com/backups", "expected the HTTPS address"),
            ("https://key:se/cret@s3.example.com/backups", "credentials"),
            ("https://backups.s3.example.com", "no bucket"),
            ("https://s3.example.com/backups?region=eu", "query"),
            ("https://s3.example.com:0/backups", "port"),
            ("https:///backups", "host name"),
            ("https://localhost/backups", "loopback"),
            ("https://s3.example.com/backups/../other", "path"),
            ("https://s3.example.com/backups/${secret:x}", "path"),
            ("https://s3.example.com/backups/a\nb=c", "path"),
        ] {
            let error = Repository::parse(url).unwrap_err();
            assert!(error.message.contains(cause), "{url}: {error}");
        }
    }
}

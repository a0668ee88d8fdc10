//! The address of a backup repository.

use std::net::Ipv4Addr;

/// The region of a repository whose spec names none.
pub const DEFAULT_REGION: &str = "us-east-1";
/// Longest address, in bytes. S3 limits a key to 1024, and the backup tools add their own paths.
const URL_LEN_MAX: usize = 512;
const FORM: &str = "write https://HOST[:PORT]/BUCKET[/PATH], for example https://s3.example.com/backups/prod";

/// The parts of `https://HOST[:PORT]/BUCKET[/PATH]`.
///
/// `https://BUCKET.HOST[:PORT][/PATH]` is split in the same way. Only the server can tell the two forms apart, so the
/// backup containers query it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    /// A DNS name in lower case, or an IPv4 address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The first segment after the host; empty if that cannot be a bucket's name.
    pub bucket: String,
    /// The prefix in the bucket, without a leading or trailing slash; it can be empty.
    pub path: String,
}

/// Why a text is not a repository's address. It never quotes the text, which may contain credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidRepository {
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
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_bucket = (3..=63).contains(&bucket.len())
            && bucket.chars().all(is_plain)
            && bucket.starts_with(|c: char| c.is_ascii_alphanumeric());
        let has_bucket = is_bucket || may_start_with_bucket(&host);
        require(
            has_bucket || !bucket.is_empty(),
            "the address names no bucket",
            "write the bucket after the host: https://s3.example.com/BUCKET",
        )?;
        require(has_bucket, "invalid bucket name", "use 3 to 63 letters, digits, dots and hyphens")?;
        let (bucket, path) = if is_bucket { (bucket, path) } else { ("", rest) };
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

    /// Whether both addresses name the same place, in either form.
    #[must_use]
    pub fn is_same_place(&self, other: &Self) -> bool {
        let is_hosted_form = |hosted: &Self, plain: &Self| {
            hosted.port == plain.port
                && hosted.host == format!("{}.{}", plain.bucket, plain.host)
                && format!("{}/{}", hosted.bucket, hosted.path).trim_matches('/') == plain.path
        };
        self == other || is_hosted_form(self, other) || is_hosted_form(other, self)
    }
}

/// False for a provider's own endpoint, such as `s3.REGION.amazonaws.com` or `ACCOUNT.r2.cloudflarestorage.com`.
fn may_start_with_bucket(host: &str) -> bool {
    let labels: Vec<&str> = host.split('.').collect();
    let is_long = matches!(labels[..], [_, "s3", _] | [_, _, _, _, ..]);
    is_long && !matches!(labels[..], ["s3", ..] | [_, "r2", ..]) && host.parse::<Ipv4Addr>().is_err()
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
    fn the_bucket_can_be_part_of_the_host() {
        let other = Repository::parse("https://s3.example.com/backups/other").unwrap();
        for path in ["", "/", "/eu", "/prod", "/prod/eu/"] {
            let hosted = Repository::parse(&format!("https://backups.s3.example.com{path}")).unwrap();
            let plain = Repository::parse(&format!("https://s3.example.com/backups{path}")).unwrap();
            assert!(hosted.is_same_place(&plain) && plain.is_same_place(&hosted), "{path}");
            assert!(!hosted.is_same_place(&other), "{path}");
        }
    }

    #[test]
    fn each_error_names_its_cause() {
        for (url, cause) in [
            ("s3://backups/prod", "does not name the server"),
            ("http://s3.example.com/backups", "over HTTPS"),
            ("s3.example.com/backups", "expected the HTTPS address"),
            ("https://key:se/cret@s3.example.com/backups", "credentials"),
            ("https://s3.eu-central-1.example.com", "no bucket"),
            ("https://account.r2.example.com", "no bucket"),
            ("https://10.0.0.9", "no bucket"),
            ("https://s3.example.com/eu", "bucket name"),
            ("https://backups.s3.example.com/../other", "path"),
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

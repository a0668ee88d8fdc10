//! HTTPS clients on the machine, which connect to one gateway host whatever the name is: curl, and plain TLS for load.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::platform::Platform;

/// Separates the body from what curl reports about the transfer.
const SEPARATOR: &str = "\n--transfer--\n";
const SOCKET_TIMEOUT: Duration = Duration::from_secs(15);

/// A client that trusts one CA file.
pub struct Client {
    roots: PathBuf,
}

/// A response, of any status.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: String,
    /// The URL that it redirects to, or nothing.
    pub location: String,
    /// The server's certificate as PEM; empty without TLS.
    pub certificate: String,
}

impl Client {
    /// Trusts the certificates in this file.
    pub fn new(roots: &Path) -> Self {
        Self { roots: roots.to_owned() }
    }

    /// Trusts the platform's CA.
    pub fn of_platform(platform: &Platform) -> Result<Self> {
        let roots = platform.testbed.config().dir.join("platform-ca.pem");
        fs::write(&roots, platform.cli.run(&["ca"])?)?;
        Ok(Self { roots })
    }

    /// The same trust, for [`connect`].
    pub fn tls(&self) -> Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_file_iter(&self.roots)?.flatten());
        let builder = ClientConfig::builder_with_provider(Arc::new(muster_runtime::tls::provider()));
        Ok(Arc::new(
            builder
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_no_client_auth(),
        ))
    }

    /// Sends one request to `gateway`. `options` are curl's, such as `--data` or `--cookie-jar`.
    pub fn request(&self, gateway: impl Into<IpAddr>, url: &str, options: &[&str]) -> Result<Response> {
        let gateway = match gateway.into() {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        };
        let output = Command::new("curl")
            .args(["--disable", "--silent", "--show-error", "--noproxy", "*", "--max-time", "30"])
            .args(["--connect-to", &format!("::{gateway}:"), "--cacert"])
            .arg(&self.roots)
            .args(["--write-out", &format!("{SEPARATOR}%{{http_code}}\n%{{redirect_url}}\n%{{certs}}")])
            .args(options)
            .arg(url)
            .output()
            .context("starting curl")?;
        ensure!(
            output.status.success(),
            "{url} at {gateway}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let text = String::from_utf8_lossy(&output.stdout);
        let (body, transfer) = text.rsplit_once(SEPARATOR).context("curl reported no transfer")?;
        let mut lines = transfer.lines();
        let status = lines.next().unwrap_or_default().parse()?;
        let location = lines.next().unwrap_or_default().to_owned();
        let leaf = lines
            .skip_while(|line| !line.contains("-----BEGIN"))
            .take_while(|line| !line.contains("-----END"));
        Ok(Response {
            status,
            body: body.to_owned(),
            location,
            certificate: leaf.collect::<Vec<_>>().join("\n"),
        })
    }

    /// The same, and the response must have this status.
    pub fn expect(
        &self,
        status: u16,
        gateway: impl Into<IpAddr>,
        url: &str,
        options: &[&str],
    ) -> Result<Response> {
        let gateway = gateway.into();
        let response = self.request(gateway, url, options)?;
        ensure!(
            response.status == status,
            "{url} at {gateway}: {} instead of {status}: {}",
            response.status,
            response.body
        );
        Ok(response)
    }
}

/// Opens a TLS connection to `address`, whose certificate must be valid for `name`.
pub fn connect(
    tls: &Arc<ClientConfig>,
    address: SocketAddr,
    name: &'static str,
) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    connect_within(tls, address, name, SOCKET_TIMEOUT)
}

/// The same with another timeout for the connection, and for each read.
pub fn connect_within(
    tls: &Arc<ClientConfig>,
    address: SocketAddr,
    name: &'static str,
    timeout: Duration,
) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_nodelay(true)?;
    Ok(StreamOwned::new(ClientConnection::new(Arc::clone(tls), name.try_into()?)?, socket))
}

/// Writes a key and a self-signed server certificate for `name`, such as `DNS:a.test` or `IP:192.0.2.1`, to
/// `STEM.key` and `STEM.pem`. Returns the two paths.
pub fn self_signed(stem: &Path, name: &str) -> Result<(PathBuf, PathBuf)> {
    let (key, certificate) = (stem.with_extension("key"), stem.with_extension("pem"));
    let output = Command::new("openssl")
        .args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=test"
                .split(' '),
        )
        .args([
            "-addext",
            "basicConstraints=CA:FALSE",
            "-addext",
            &format!("subjectAltName={name}"),
            "-keyout",
        ])
        .args([key.as_path(), Path::new("-out"), certificate.as_path()])
        .output()
        .context("starting openssl")?;
    ensure!(output.status.success(), "openssl: {}", String::from_utf8_lossy(&output.stderr));
    Ok((key, certificate))
}

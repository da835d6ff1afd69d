use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use super::*;

const SERVER: ServerId = ServerId(1);

fn authority(until: i32) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(until, 1, 1);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("valid")
}

/// Returns a certificate and its key.
fn issue(
    by: &CertifiedIssuer<'static, KeyPair>,
    until: i32,
    usages: &[ExtendedKeyUsagePurpose],
) -> [String; 2] {
    let names = [SERVER_NAME.to_owned(), server_name(SERVER)];
    let mut params = CertificateParams::new(names).expect("valid");
    params.not_after = date_time_ymd(until, 1, 1);
    params.extended_key_usages = usages.to_vec();
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, by).expect("valid");
    [certificate.pem(), key.serialize_pem()]
}

/// Writes the files, with the certificate and the key in one.
fn write(directory: &Path, ca: &str, own: &[String; 2]) -> config::Tls {
    let tls = config::Tls {
        ca: directory.join("ca.pem"),
        certificate: directory.join("server.pem"),
        key: directory.join("server.pem"),
        client_authority: Vec::new(),
    };
    fs::write(&tls.ca, ca).expect("writable");
    fs::write(&tls.certificate, own.concat()).expect("writable");
    tls
}

#[test]
fn a_certificate_for_one_side_of_connections_is_refused() {
    let (directory, ca) = (tempfile::tempdir().expect("a directory"), authority(2200));
    for usage in [ClientAuth, ServerAuth] {
        let tls = write(directory.path(), &ca.pem(), &issue(&ca, 2200, &[usage]));
        let error = Identity::load(&tls, SERVER, Version::NEWEST).expect_err("one side");
        assert!(error.to_string().contains("extended key usage"), "{error}");
    }
}

#[test]
fn the_expiry_is_that_of_the_certificate_or_of_its_own_authority() {
    let directory = tempfile::tempdir().expect("a directory");
    let (unused, ca) = (authority(2100), authority(2200));
    for (until, file, year) in [(2150, "server.pem", 2150), (2250, "ca.pem", 2200)] {
        let both = unused.pem() + &ca.pem();
        let tls = write(directory.path(), &both, &issue(&ca, until, &[]));
        let identity = Identity::load(&tls, SERVER, Version::NEWEST).expect("valid");
        let expected = (
            directory.path().join(file),
            date_time_ymd(year, 1, 1).into(),
        );
        let all = identity
            .expiries
            .into_iter()
            .map(|(file, it)| (file, it.at));
        assert_eq!(all.min_by_key(|(_, at)| *at), Some(expected));
    }
}

#[test]
fn a_certificate_and_a_key_in_one_file_are_replaced() {
    let (directory, ca) = (tempfile::tempdir().expect("a directory"), authority(2200));
    let tls = write(directory.path(), &ca.pem(), &issue(&ca, 2200, &[]));
    let new = issue(&ca, 2200, &[]);
    replace(
        &tls,
        (SERVER, Version::NEWEST),
        new.each_ref().map(String::as_bytes),
        |_| false,
    )
    .expect("valid");
    assert_eq!(
        fs::read_to_string(&tls.key).expect("readable"),
        new.concat()
    );
}

#[test]
fn only_a_shared_certificate_with_the_operators_name_is_root() {
    let identity = |names: &[&str]| {
        let names = Vec::from_iter(names.iter().map(|name| format!("{name}.folkmoot.internal")));
        let params = CertificateParams::new(names).expect("valid");
        let certificate = params.self_signed(&KeyPair::generate().expect("a key"));
        let read = clients::Claim::read(
            certificate.expect("valid").der(),
            std::time::SystemTime::now(),
        );
        read.ok().map(|claim| claim.identity)
    };
    assert_eq!(identity(&["client", "operator"]).as_deref(), Some("root"));
    assert_eq!(identity(&["client"]).as_deref(), Some("client"));
    assert_eq!(identity(&["*"]).as_deref(), Some("client"));
    assert_eq!(identity(&["operator"]), None);
    assert_eq!(identity(&["server", "operator"]), None);
}

#[test]
fn r54_a_renewal_to_a_revoked_key_changes_nothing() {
    let (directory, ca) = (tempfile::tempdir().expect("a directory"), authority(2200));
    let tls = write(directory.path(), &ca.pem(), &issue(&ca, 2200, &[]));
    let (before, new) = (fs::read(&tls.key).unwrap(), issue(&ca, 2200, &[]));
    let new = new.each_ref().map(String::as_bytes);
    let refused = replace(&tls, (SERVER, Version::NEWEST), new, |_| true);
    assert!(matches!(refused, Err(CertificateError::Revoked { .. })));
    finish_replacing(&tls).unwrap();
    assert_eq!(fs::read(&tls.key).unwrap(), before);
}

#[tokio::test]
async fn r54_servers_without_an_id_refuse_a_revoked_key_in_both_directions() {
    assert_refused(0).await;
}

#[tokio::test]
async fn r54_servers_refuse_a_revoked_issuer() {
    assert_refused(1).await;
}

/// Revokes the key at this position of a server's chain.
async fn assert_refused(position: usize) {
    let ca = authority(2200);
    let [aware, lost, other] = [(); 3].map(|()| {
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "issuer");
        let issuer = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &ca).unwrap();
        let [own, key] = issue(&issuer, 2200, &[]);
        (
            write(directory.path(), &ca.pem(), &[own + &issuer.pem(), key]),
            directory,
        )
    });
    let key = keys_of(&read_certificates(&lost.0.certificate).unwrap())[position];
    fs::write(aware.1.path().join(revoked::FILE), format!("[\"{key}\"]")).unwrap();
    assert!(crate::ServerTls::load(&lost.0, aware.1.path(), "test").is_err());
    let [aware, lost, other] = [aware, lost, other]
        .map(|(tls, data)| crate::ServerTls::load(&tls, data.path(), "test").unwrap());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for (peer, is_accepted) in [(lost, false), (other, true)] {
        let accepting = async { aware.accept(listener.accept().await?.0).await };
        assert_eq!(
            tokio::join!(accepting, peer.connect(&address)).0.is_ok(),
            is_accepted
        );
        let accepting = async { peer.accept(listener.accept().await?.0).await };
        assert_eq!(
            tokio::join!(accepting, aware.connect(&address)).1.is_ok(),
            is_accepted
        );
    }
}

#[test]
fn r54_a_name_counts_at_the_gateway_only_from_its_authority() {
    let directory = tempfile::tempdir().expect("a directory");
    let [own, outside, foreign] = [2200; 3].map(authority);
    let mut tls = write(directory.path(), &own.pem(), &issue(&own, 2200, &[]));
    let (file, prefix) = (
        directory.path().join("outside.pem"),
        "spiffe://a/pay".to_owned(),
    );
    fs::write(&file, outside.pem()).expect("writable");
    tls.client_authority
        .push(config::ClientAuthority { file, prefix });
    let verifier = ClientVerifier::load(&tls).expect("valid");
    for (claim, expected) in [
        ("folkmoot:pay/api", [Some("pay/api"), None, None]),
        (
            "spiffe://a/pay/api",
            [None, Some("spiffe://a/pay/api"), None],
        ),
        ("spiffe://a/payroll", [None; 3]),
        ("folkmoot:zookeeper:sasl:kafka", [None; 3]),
        ("client.folkmoot.internal", [Some("client"), None, None]),
        (SERVER_NAME, [Some(""), None, None]),
    ] {
        let (mut params, name) = (
            CertificateParams::default(),
            claim.try_into().expect("ASCII"),
        );
        params.subject_alt_names = vec![match claim.contains(':') {
            true => rcgen::SanType::URI(name),
            false => rcgen::SanType::DnsName(name),
        }];
        for (by, expected) in [&own, &outside, &foreign].into_iter().zip(expected) {
            let issued = params
                .signed_by(&KeyPair::generate().expect("a key"), by)
                .expect("valid");
            assert_eq!(
                verifier.name(issued.der(), &[]).as_deref(),
                expected,
                "{claim}"
            );
        }
    }
}

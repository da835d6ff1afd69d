//! The intermediate authority of a join token, which can certify only one server.

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{SERVER_NAME, server_name};
use rcgen::{BasicConstraints, CustomExtension, IsCa, KeyUsagePurpose};
use x509_parser::certificate::X509Certificate;

use super::{Authority, Credentials, new_key, not_created, params, to_pem};
use crate::Failure;

impl Authority {
    /// Issues an authority for one server. Returns none if some clients would refuse the longer chain.
    pub(crate) fn delegate(&self, server: ServerId) -> Result<Option<Credentials>, Failure> {
        if !self.permits_intermediate() {
            return Ok(None);
        }
        let mut params = params(&format!("issuer of server {server}"), Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.use_authority_key_identifier_extension = true;
        params.custom_extensions = vec![name_constraints(server)];
        let key = new_key().map_err(not_created)?;
        let issued = params.signed_by(&key, &self.issuer).map_err(not_created)?;
        let issued = self.with_exact_name(issued.der());
        let issued = issued.ok_or_else(|| not_created("the authority cannot sign it"))?;
        self.register.add(&issued);
        let mut certificate = to_pem(&issued);
        if self.is_intermediate {
            certificate += &to_pem(&self.own);
        }
        let key = key.serialize_pem();
        Ok(Some(Credentials { certificate, key }))
    }

    /// Checks the path lengths up to the root, which must be in `ca.pem`. rustls ignores that of a
    /// root, but OpenSSL and Go do not.
    fn permits_intermediate(&self) -> bool {
        let all = Vec::from_iter(self.certificates.iter().filter_map(|der| parse(der)));
        let own = parse(&self.own);
        let mut next = own.as_ref();
        for (below, _) in (1..).zip(&all) {
            let Some(one) = next else { break };
            let constraints = one.basic_constraints().ok().flatten();
            if constraints
                .and_then(|it| it.value.path_len_constraint)
                .is_some_and(|most| most < below)
            {
                break;
            }
            if one.subject() == one.issuer() {
                return true;
            }
            next = all.iter().find(|other| other.subject() == one.issuer());
        }
        false
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(der).ok()?.1)
}

/// Permits only the names of a server (RFC 5280 §4.2.1.10). A kind of name that is not listed would be
/// free, and rcgen cannot list URIs, which name the identities of clients.
fn name_constraints(server: ServerId) -> CustomExtension {
    const SEQUENCE: u8 = 0x30;
    const PERMITTED: u8 = 0xa0;
    const DNS: u8 = 0x82;
    const URI: u8 = 0x86;
    const IP: u8 = 0x87;
    // Even with the longest id, all lengths are below 128, and so take one byte.
    let field = |tag, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let names = [
        field(DNS, SERVER_NAME.as_bytes()),
        field(DNS, server_name(server).as_bytes()),
        field(URI, b"folkmoot.invalid"),
        field(IP, &[0, 0, 0, 0, 255, 255, 255, 255]),
    ];
    let permitted = field(
        PERMITTED,
        &names.map(|name| field(SEQUENCE, &name)).concat(),
    );
    let mut extension =
        CustomExtension::from_oid_content(&[2, 5, 29, 30], field(SEQUENCE, &permitted));
    extension.set_criticality(true);
    extension
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use folkmoot_io::pem;
    use folkmoot_proto::handshake::CLIENT_NAME;
    use rcgen::{Issuer, KeyPair, SanType};
    use rustls::pki_types::UnixTime;
    use rustls::server::WebPkiClientVerifier;

    use super::*;

    #[test]
    fn r54_the_issuer_of_a_join_token_certifies_only_its_server() {
        let (authority, server) = (Authority::generate().unwrap(), ServerId(u64::MAX));
        let own = authority.delegate(server).unwrap().unwrap();
        let chain = pem::certificates(own.certificate.as_bytes()).unwrap();
        let issuer =
            Issuer::from_ca_cert_der(&chain[0], KeyPair::from_pem(&own.key).unwrap()).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(authority.own.clone()).unwrap();
        let provider = Arc::new(folkmoot_io::verifier::provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .unwrap();
        let accepts = |name: &str| {
            let mut params = params("any", vec![name.to_owned()]).unwrap();
            if name.contains(':') {
                params.subject_alt_names = vec![SanType::URI(name.try_into().unwrap())];
            }
            let issued = params
                .signed_by(&KeyPair::generate().unwrap(), &issuer)
                .unwrap();
            verifier
                .verify_client_cert(issued.der(), &chain, UnixTime::now())
                .is_ok()
        };
        assert!(accepts(SERVER_NAME) && accepts(&server_name(server)));
        for other in [
            CLIENT_NAME,
            "server-1.folkmoot.internal",
            "member-1.folkmoot.internal",
            "*.folkmoot.internal",
            "folkmoot:root",
            "folkmoot://folkmoot.invalid",
            "127.0.0.1",
        ] {
            assert!(!accepts(other), "{other}");
        }
    }

    #[test]
    fn an_authority_delegates_only_within_the_path_lengths_up_to_its_root() {
        let limited = |name, length| {
            let mut params = params(name, Vec::new()).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(length));
            (params, KeyPair::generate().unwrap())
        };
        let delegates = |certificates, key: &KeyPair| {
            let authority = Authority::new(certificates, key.serialize_pem()).unwrap();
            authority.delegate(ServerId(4)).unwrap().is_some()
        };
        for length in 0..3 {
            let ((top, top_key), (own, key)) = (limited("root", length), limited("own", 1));
            let root = top.self_signed(&top_key).unwrap().der().clone();
            assert_eq!(delegates(vec![root.clone()], &top_key), length >= 1);
            let own = own
                .signed_by(&key, &Issuer::new(top, top_key))
                .unwrap()
                .der()
                .clone();
            assert_eq!(delegates(vec![root, own.clone()], &key), length >= 2);
            assert!(!delegates(vec![own], &key));
        }
    }
}

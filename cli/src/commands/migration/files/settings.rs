//! The settings of ZooKeeper that change what its data means, and their equivalents.

use folkmoot_zookeeper::DigestAlgorithm;
use folkmoot_zookeeper::saved::Kind;

use super::config::Setting;

const PROVIDERS: &str = "org.apache.zookeeper.server.auth.";

/// Returns a finding for each setting that matters. Of two with the same key, both count, because a
/// script can have conditions.
pub(super) fn findings(settings: &[Setting]) -> Vec<(Kind, String)> {
    let schemes = settings
        .iter()
        .rfind(|setting| setting.key.ends_with("enforce.auth.schemes"));
    let schemes = schemes.map_or("", |setting| setting.value.as_str());
    let finding = |Setting { file, key, value }: &Setting| {
        let name = key.strip_prefix("zookeeper.").unwrap_or(key);
        let (kind, advice) = meaning(name, value, schemes)?;
        let is_plain = value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_/".contains(c));
        let value = match is_plain && !name.contains("super") {
            true => format!("={value}"),
            false => String::new(),
        };
        Some((kind, format!("{}: {key}{value}: {advice}", file.display())))
    };
    settings.iter().filter_map(finding).collect()
}

fn meaning(name: &str, value: &str, schemes: &str) -> Option<(Kind, String)> {
    let lost = |advice: &str| Some((Kind::LostSetting, advice.to_owned()));
    let noted = |advice: &str| Some((Kind::Setting, advice.to_owned()));
    let set = |key: &str| noted(&format!("set {key} in [zookeeper]"));
    // A variable of a script can have any value.
    let is = |wanted: &str| value.eq_ignore_ascii_case(wanted) || value.contains('$');
    let begins_with = |prefix: &str| name.split('.').next() == Some(prefix);
    match name
        .strip_prefix("DigestAuthenticationProvider.")
        .unwrap_or(name)
    {
        "digestAlg" => {
            let algorithm = value.to_uppercase();
            match serde_json::from_value::<DigestAlgorithm>(algorithm.as_str().into()) {
                Ok(_) => set(&format!("digest_algorithm = {algorithm:?}")),
                Err(_) => {
                    lost("passwords match only SHA-1, SHA-256, SHA3-256, SHA-384 and SHA-512")
                }
            }
        }
        "superDigest" => set("super_digest"),
        "enabled" if is("false") => noted("the gateway always accepts the scheme digest"),
        "skipACL" if is("yes") => lost(
            "the gateway always checks access control lists: open those that would lock clients out",
        ),
        "skipACL" if !is("no") && !is("false") => noted(
            "ZooKeeper checks access control lists unless the value is yes, and so does the gateway",
        ),
        _ if begins_with("authProvider") => match value.strip_prefix(PROVIDERS) {
            Some("SASLAuthenticationProvider") => set("sasl.users (DIGEST-MD5, not Kerberos)"),
            Some("X509AuthenticationProvider") => set("tls.ca"),
            Some("DigestAuthenticationProvider" | "IPAuthenticationProvider") => None,
            _ => lost("the gateway has only the schemes world, digest, ip, x509 and sasl"),
        },
        "ssl.authProvider" if value != "x509" => {
            lost("the gateway names a certificate by its subject, in the scheme x509")
        }
        "X509AuthenticationProvider.superUser" => {
            lost("a certificate cannot be a superuser: use super_digest or sasl.super_users")
        }
        _ if begins_with("superUser") => set("sasl.super_users"),
        "SASLAuthenticationProvider.superPassword" => {
            noted("add user_super to the file in sasl.users")
        }
        "letAnySaslUserDoX" => lost("a sasl entry matches only its own user: name each user"),
        "java.security.auth.login.config" => set("sasl.users (DIGEST-MD5, not Kerberos)"),
        "sasl.serverconfig" => set("sasl.section"),
        _ if (name.starts_with("kerberos.") && !is("false"))
            || name == "security.auth_to_local" =>
        {
            lost("the gateway has no Kerberos: give the same names passwords in sasl.users")
        }
        "sessionRequireClientSASLAuth" if is("true") => set("sasl.required = true"),
        "requireClientAuthScheme" => {
            noted("ZooKeeper ignores this key: sasl.required = true enforces SASL")
        }
        "allowSaslFailedClients" if is("true") => noted("a wrong password ends the connection"),
        "enforce.auth.enabled" if is("true") => match schemes {
            "sasl" => set("sasl.required = true"),
            "x509" => set("tls.ca, and no listen,"),
            _ => lost(
                "the gateway cannot require these enforce.auth.schemes: use sasl.required or tls.ca",
            ),
        },
        "enforceQuota" if is("true") => {
            lost("ZooKeeper's quotas have no effect: put quotas into the access document")
        }
        "extendedTypesEnabled" if is("true") => {
            noted("times to live are kept, and need no setting")
        }
        "emulate353TTLNodes" if is("true") => {
            noted("times to live of 3.5.3 are converted, and need no setting")
        }
        "znode.container.checkIntervalMs" => set("container_check_ms"),
        "znode.container.maxPerMinute" => {
            noted("the cluster removes empty containers at its own rate")
        }
        "znode.container.maxNeverUsedIntervalMs" if value != "0" => {
            noted("the cluster keeps a container that has never had a child")
        }
        "jute.maxbuffer" => set("request_bytes_max, up to 4 MiB,"),
        "forceSync" if is("no") => noted(
            "the logs can lack acknowledged writes if the machine has crashed: pass the files of all servers",
        ),
        "readonlymode.enabled" if is("true") => set("read_only_mode = true"),
        "secureClientPort" => set("tls.listen"),
        "ssl.clientAuth" => noted("the gateway asks for client certificates only with tls.ca"),
        "minSessionTimeout" => set("timeout_min_ms"),
        "maxSessionTimeout" => set("timeout_max_ms"),
        "tickTime" if value != "2000" => {
            set("timeout_min_ms and timeout_max_ms, by default 2 and 20 ticks,")
        }
        _ => None,
    }
}

//! The chart under an access document that gives the shared certificate no role.

use anyhow::{Result, ensure};
use folkmoot_client::ClientConfig;

use super::holder::Holder;
use super::release::{Release, example_values};

const DOCUMENT: &str = r#"
[role.pay]
members = ["pay/*", "spiffe://example.org/ns/pay/*"]
call = ["/locks"]
"#;

const OUTSIDE_AUTHORITY: &str = "
    issue='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $issue -subj /CN=pay -keyout pay-ca.key -out pay-ca.crt
    $issue -subj /CN=api -CA pay-ca.crt -CAkey pay-ca.key -keyout pay.key -out pay.crt \\
        -addext basicConstraints=CA:FALSE -addext subjectAltName=URI:spiffe://example.org/ns/pay/api
    kubectl create configmap pay-authority --from-file ca.crt=pay-ca.crt";

/// An application's chart, with the values of the present release.
const APPLICATION: &str = "
    mkdir -p application/charts && cp $CHART application/charts
    echo '{apiVersion: v2, name: application, version: 1.0.0,
        dependencies: [{name: folkmoot, version: \"*\", condition: folkmoot.enabled}]}' > application/Chart.yaml
    helm get values folkmoot --output json > values.json
    echo \"{folkmoot: $(cat values.json)}\" > application/values.yaml";

pub(super) fn further_values(release: &mut Release) -> Result<String> {
    release.node.shell(OUTSIDE_AUTHORITY)?;
    std::fs::write(release.node.file("outside.yaml"), example_values()?)?;
    let term = r#"{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}"#;
    release.upgrade(&format!(
        "--values outside.yaml --set zookeeper.enabled=true --set service.type=NodePort --set networkPolicy.enabled=true --set-json \
         'affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms=[{term}]'"
    ))?;
    release.voters(3)?;
    Ok("an outside authority, affinity, a NodePort and a NetworkPolicy".to_owned())
}

/// Checks that the document is in force, and that the manual's commands work.
fn check_rights(release: &Release) -> Result<()> {
    release.voters(3)?;
    release.folkmoot("cluster status")?;
    let shared = Holder::acquire(release.client()?).err();
    let is_denied = shared
        .as_ref()
        .is_some_and(|error| error.to_string().contains("access denied"));
    ensure!(is_denied, "the shared certificate gets {shared:?}");
    let [ca, certificate, key] = ["ca.crt", "pay.crt", "pay.key"].map(|it| release.node.file(it));
    let outside = ClientConfig::from_files(release.client()?.endpoints, &ca, &certificate, &key)?;
    Holder::with(outside).map(drop)
}

pub(super) fn apply_document(release: &mut Release) -> Result<String> {
    std::fs::write(release.node.file("access.toml"), DOCUMENT)?;
    release.follow("Access control")?;
    check_rights(release)?;
    release.follow("Add servers")?;
    release.voters(5)?;
    release.follow("Remove servers")?;
    check_rights(release)?;
    Ok("the shared certificate is refused; servers come and go".to_owned())
}

pub(super) fn reinstall(release: &mut Release) -> Result<String> {
    let cluster = release.voters(3)?;
    release.node.shell(APPLICATION)?;
    release.node.shell(
        "helm uninstall folkmoot --wait; helm install folkmoot ./application --wait --set folkmoot.enabled=true",
    )?;
    ensure!(release.voters(3)? == cluster, "there is a second cluster");
    check_rights(release)?;
    Ok("the same cluster, as a dependency of another chart".to_owned())
}

pub(super) fn install_from_backup(release: &mut Release) -> Result<String> {
    let cluster = release.voters(3)?;
    release.folkmoot("put /kept last")?;
    release.archived(&cluster, release.zxid("stat /kept", "mzxid")?)?;
    release.node.shell(&format!(
        "helm uninstall folkmoot --wait; kubectl delete pvc data-folkmoot-{{1,2,3}}
         helm install folkmoot $CHART --wait --values values.json --set restore.from=/backups/{cluster}"
    ))?;
    release.voters(3)?;
    release.folkmoot("cluster end-wait")?;
    check_rights(release)?;
    ensure!(release.folkmoot("get /kept")?.trim() == "last");
    Ok("the last write and the document of the lost cluster".to_owned())
}

//! The use of plugins, as operators see it.

use folkmoot_proto::client::{CalledPlugin, Operation, PluginUsage};
use folkmoot_proto::reply::Outcome;

use super::clients::invoke;
use super::cluster::{Cluster, server};
use crate::state::View;

#[test]
fn the_leader_counts_the_calls_of_each_mount() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.install_and_mount(&mut client, "memory", "/m");
    cluster.install_and_mount(&mut client, "hostile", "/h");
    cluster.server(server(1)).plugins.micros = 5;
    for operation in ["add", "add", "reject"] {
        let _ = cluster.call(&mut client, invoke("/m", operation));
    }
    for _ in 0..4 {
        let refused = cluster.call(&mut client, invoke("/h", "trap"));
        refused.expect_err("a fault, and then a throttled mount");
    }
    // The figures are published from time to time.
    cluster.pass_ms(100);
    let id = |cluster: &Cluster, path| cluster.state(server(1)).mount_at(path).expect("it").id;
    let usage = |mount, calls, rejections, faults, throttled| PluginUsage {
        plugin: CalledPlugin::Mount(mount),
        calls,
        events: 0,
        rejections,
        faults,
        fuel: 7 * calls,
        nanos: 5_000 * calls,
        throttled,
    };
    let expected = [
        usage(id(&cluster, "/m"), 3, 1, 0, false),
        usage(id(&cluster, "/h"), 3, 0, 3, false),
    ];
    let published = |cluster: &mut Cluster, at| cluster.server(at).execution.status().plugins;
    assert_eq!(
        published(&mut cluster, server(1)).as_deref(),
        Some(&expected[..])
    );
    assert_eq!(published(&mut cluster, server(2)), None, "it does not lead");
}

#[test]
fn the_figures_of_the_last_mount_end_with_it() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, "memory", "/m");
    let _ = cluster.call(&mut client, invoke("/m", "add"));
    cluster.pass_ms(100);
    let published = |cluster: &mut Cluster| {
        let plugins = cluster.server(server(1)).execution.status().plugins;
        plugins.map(|plugins| plugins.len())
    };
    assert_eq!(published(&mut cluster), Some(1));
    let path = "/m".to_owned();
    let removed = cluster.call(&mut client, Operation::Unmount { path });
    assert_eq!(removed, Ok(Outcome::Unmounted));
    cluster.pass_ms(100);
    assert_eq!(published(&mut cluster), Some(0));
}

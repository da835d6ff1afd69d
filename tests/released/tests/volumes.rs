//! Checks the volumes of `[auto]` in the files of a release.

use folkmoot_e2e::{Address, Process, wait_until};
use folkmoot_released::auto::Volumes;
use folkmoot_released::{Release, UNUSED};

/// The first volume keeps its cluster, and the waiting one joins it.
pub(crate) fn check_volumes(release: &Release) {
    let home = release.unpack().unwrap();
    let volumes = Volumes::in_home(home.path());
    let [one, two] = [Address::free(), Address::free()];
    let serves = |server: &Process| server.note("its start", |of| of.contains("serves clients"));
    let cli = volumes.cli(one);
    let first = volumes.start(1, one, UNUSED, &[UNUSED]);
    serves(&first);
    assert_eq!(cli.value("/kept"), "value");

    cli.run_ok(&["cluster", "move", "1", &one.to_string()]);
    // The next start reads the address from this file, which the server writes in the background.
    let file = home.path().join("auto/volume-1/bootstrap.json.servers");
    let stored = || std::fs::read_to_string(&file).unwrap_or_default();
    let address = format!("127.0.0.1:{}", one.peer);
    let has_moved = || stored().contains(&address).then_some(());
    wait_until("the new address on the volume", has_moved, stored);
    first.kill();
    let all = [one, two, Address::free()];
    let servers = [(1, one), (2, two)].map(|(volume, at)| volumes.start(volume, at, at, &all));
    assert!(serves(&servers[1]).contains("server 2"));
    let read = || volumes.cli(two).run(&["get", "/kept"]);
    let copied = || read().stdout.contains("value").then_some(());
    wait_until("the node on the second server", copied, || {
        read().to_string()
    });
}

use fastrand::Rng;
use folkmoot_proto::zookeeper::Identity;

use super::*;

fn export(nodes: Stored) -> Export {
    Export {
        zxid: 1 << 40,
        exported: 0,
        findings: BTreeMap::new(),
        nodes,
        sessions: BTreeMap::new(),
    }
}

fn entry(scheme: &str, id: String) -> AclEntry {
    AclEntry {
        permissions: 3,
        identity: Identity::new(scheme, id),
    }
}

fn random_tree(rng: &mut Rng) -> Tree {
    let mut tree = new_tree();
    tree.zxid = 1 << 40;
    tree.sessions = [(7, 4000), (-9, 30_000)].into();
    for _ in 0..rng.usize(..60) {
        let above = rng.choice(tree.nodes.keys()).unwrap().clone();
        let name = rng.choice(["a", "a-", "a b", "a0", "é", "語"]).unwrap();
        let path = format!("{}/{name}", above.trim_end_matches('/'));
        if tree.nodes.contains_key(&path) {
            continue;
        }
        let millis = rng.choice([1, 60_000, TTL_MS_MAX]).unwrap();
        let (life, ephemeral_owner) = match rng.u8(..5) {
            0 => (Life::Container, 0),
            1 => (Life::TimeToLive { millis }, 0),
            2 => (Life::Unlimited, -9),
            _ => (Life::Unlimited, 0),
        };
        let node = Node {
            data: rng.bool().then(|| vec![rng.u8(..); rng.usize(..3)]),
            acl: (0..rng.u8(..3))
                .map(|_| entry("sasl", rng.u8(..3).to_string()))
                .collect(),
            life,
            ephemeral_owner,
            czxid: rng.i64(0..tree.zxid),
            mzxid: rng.i64(0..tree.zxid),
            pzxid: rng.i64(0..tree.zxid),
            ctime: rng.i64(..),
            mtime: rng.i64(..),
            version: rng.i32(..),
            cversion: rng.i32(..) & !1,
            aversion: rng.i32(..),
        };
        tree.nodes.insert(path, node);
        let above = tree.nodes.get_mut(&above).unwrap();
        above.cversion = above.cversion.wrapping_add(1);
    }
    tree
}

#[test]
fn random_trees_survive_the_encoder_and_the_reader() {
    for seed in 0..300 {
        let tree = random_tree(&mut Rng::with_seed(seed));
        let mut export = export(stored(tree.nodes.clone()));
        export.sessions.clone_from(&tree.sessions);
        let read = Replay::from_snapshot(tree.zxid, &mut &export.encode()[..]).unwrap();
        assert_eq!(read.finish().unwrap(), tree, "seed {seed}");
    }
}

/// Applies writes to nodes below `/app`: `+` creates, `-` deletes, `=` sets, and `!` sets the list.
fn after(nodes: &Stored, writes: &str, first_zxid: i64, time: i64) -> Stored {
    let mut nodes = nodes.clone();
    for (zxid, write) in (first_zxid..).zip(writes.split_whitespace()) {
        let (kind, name) = write.split_at(1);
        let path = format!("/app/{name}");
        let node = nodes.entry(path.clone()).or_default();
        match kind {
            "+" => (node.czxid, node.mzxid, node.ctime, node.mtime) = (zxid, zxid, time, time),
            "=" => (node.version, node.mzxid, node.mtime) = (node.version + 1, zxid, time),
            "!" => {
                (node.aversion, node.acl) =
                    (node.aversion + 1, vec![entry("sasl", zxid.to_string())])
            }
            _ => _ = nodes.remove(&path),
        }
        if "+-".contains(kind) {
            let top = nodes.entry("/app".to_owned()).or_default();
            (top.cversion, top.pzxid) = (top.cversion + i32::from(kind == "+"), zxid);
        }
    }
    nodes
}

#[test]
fn overwritten_changes_lower_no_number() {
    let imported = after(&Stored::new(), "+a +b", 1, 1);
    for (in_zookeeper, in_cluster) in [
        ("=a", ""),
        ("=a =a", "=a"),
        ("!a", "!a"),
        ("+c", "+d +e"),
        ("-a", "+d"),
        ("+c -c", ""),
    ] {
        let old = after(&imported, in_zookeeper, 100, 10);
        let mut new = after(&imported, in_cluster, 1000, 20);
        export(Stored::new()).supersede(&old, &mut new, &old.keys().cloned().collect());
        for (old, new) in old
            .iter()
            .filter_map(|(path, old)| Some((old, new.get(path)?)))
        {
            assert!(new.version >= old.version && new.cversion >= old.cversion);
            assert!(new.mzxid >= old.mzxid && new.pzxid >= old.pzxid);
        }
    }
}

#[test]
fn the_settings_follow_from_the_nodes() {
    let nodes = |node| Stored::from([("/a".to_owned(), node)]);
    let options = |node| -> String {
        export(nodes(node))
            .settings()
            .into_iter()
            .map(|it| it.option)
            .collect()
    };
    let sized = |bytes| Node {
        data: Some(vec![0; bytes]),
        ..Node::default()
    };
    assert_eq!(options(sized(1_048_487)), "");
    assert_eq!(options(sized(1_048_488)), "-Djute.maxbuffer=2097152");
    let hashed = |lengths: &[usize]| Node {
        acl: lengths
            .iter()
            .map(|length| entry("digest", format!("ann:{}", "A".repeat(*length))))
            .collect(),
        ..Node::default()
    };
    assert!(options(hashed(&[44])).ends_with("digestAlg=SHA-256"));
    assert!(settings::with_rare_digests(&nodes(hashed(&[44, 44]))).is_empty());
    assert_eq!(
        settings::with_rare_digests(&nodes(hashed(&[28, 44]))),
        ["/a"]
    );
}

#[test]
fn paths_lives_and_epochs_stay_within_the_limits_of_zookeeper() {
    for (from, to) in [
        ("/zkx", "/a"),
        ("/zk/", "/a"),
        ("/zk", "a"),
        ("/zk", "/zookeeper/a"),
        ("/zk", "/😀"),
    ] {
        assert!(Route::new(from, Some(to)).is_err(), "{from} to {to}");
    }
    let fits = |millis| can_have_life("/a", Life::TimeToLive { millis });
    assert!(fits(TTL_MS_MAX) && !fits(TTL_MS_MAX + 1));
    assert!(!can_have_life("/", Life::Container));
    assert_eq!(first_zxid(Zxid(5), 100 << 32), Ok(164 << 32));
    assert!(first_zxid(Zxid(5), i64::MAX).is_err());
}

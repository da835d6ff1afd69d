package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.folkmoot.testing.DevServer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** The parts of groups that the conformance suite does not reach. */
class GroupTest {
  private static final Duration PATIENCE = Duration.ofSeconds(60);
  private static final MemberSpec SPEC = MemberSpec.at("w.example:9000");

  private static DevServer server;
  private static Client client;

  @BeforeAll
  static void start() {
    server = DevServer.start();
    client = Client.connect(server.config().toBuilder().sessionTimeout(PATIENCE).build());
  }

  @AfterAll
  static void stop() {
    try {
      client.close();
    } finally {
      server.close();
    }
  }

  @Test
  void aSecondJoinReplacesTheSpecAndALaterOneBeginsAnIncarnation() throws InterruptedException {
    Group group = client.session().group("specs");
    Member first = group.join("w", SPEC);
    MemberSpec full = SPEC.withZone("a").withCapacity(3, 4).withMeta("role", "db");
    assertSame(first, group.join("w", full));
    first.reportHealth(false);
    MemberInfo listed = group.members().getFirst();
    assertEquals(Optional.of(full), listed.spec());
    assertEquals(first.incarnation(), listed.incarnation());
    assertFalse(listed.isAvailable());

    first.close();
    assertEquals(Codes.MEMBER_LEFT, assertThrows(FolkmootException.class, () -> first.own(new Recorder())).code());
    Member second = group.join("w", SPEC);
    first.close();
    client.session().put("/specs", "the former member's close has no effect", second.guard());
    assertTrue(group.members().getFirst().isAvailable());
    group.drain("w");
    assertTrue(group.members().getFirst().draining());
    assertEquals(Codes.BAD_MEMBER, assertThrows(FolkmootException.class, () -> group.join("..", SPEC)).code());
  }

  @Test
  void anOwnerAndARouterFollowAMapOfNamesFromItsCreationToItsRemoval() throws InterruptedException {
    Group group = client.session().group("tenants");
    Recorder calls = new Recorder();
    try (Router router = client.router("tenants")) {
      try (Member member = group.join("w", SPEC)) {
        PartitionOwner owner = member.own(calls);
        assertEquals(0, owner.layout());
        MapSpec map = MapSpec.names("acme").holdsData(false).revokeTimeout(PATIENCE);
        assertTrue(group.ensureMap(map));
        assertFalse(group.ensureMap(map));
        calls.expect("assigned acme");
        assertTrue(owner.partitionOf("acme").isPresent());
        assertTrue(owner.partitionOf("globex").isEmpty());
        await(router, () -> router.route("acme").flatMap(Route::owner).isPresent());
        assertEquals(owner.layout(), router.route("acme").orElseThrow().layout());

        server.run("partition", "add", "tenants", "globex");
        calls.expect("assigned globex");
        server.run("partition", "drop", "tenants", "acme");
        calls.expect("revoked acme", "dropped acme");
        await(router, () -> router.route("acme").isEmpty() && router.route("globex").isPresent());
      }
      calls.expect("revoked globex");
      server.run("group", "remove", "tenants");
      await(router, () -> router.routes().isEmpty());
    }
  }

  @Test
  void aLossInterruptsAssignedBeforeLostRuns() throws InterruptedException {
    Recorder calls = new Recorder() {
      @Override
      public void assigned(OwnedPartition partition) throws InterruptedException {
        super.assigned(partition);
        try {
          new CountDownLatch(1).await();
        } finally {
          events.add("interrupted, owned: " + partition.isOwned());
        }
      }
    };
    try (Session session = client.openSession()) {
      session.group("stuck").ensureMap(MapSpec.names("only"));
      PartitionOwner owner = session.group("stuck").join("w", SPEC).own(calls);
      calls.expect("assigned only");
      // A leave that bypasses the member ends it like a removal by the cluster.
      session.write("DELETE", "/v1/groups/stuck/members/w", null);
      calls.expect("interrupted, owned: false", "lost only");
      assertEquals(Codes.MEMBER_LEFT, assertThrows(FolkmootException.class, owner::await).code());
      assertEquals(List.of(), owner.owned());
    }
  }

  @Test
  void noLostWaitsForAThread() throws InterruptedException {
    int count = 200;
    CountDownLatch assigned = new CountDownLatch(count);
    CountDownLatch lost = new CountDownLatch(count);
    Recorder calls = new Recorder() {
      @Override
      public void assigned(OwnedPartition partition) {
        assigned.countDown();
      }

      @Override
      public void lost(OwnedPartition partition) throws InterruptedException {
        lost.countDown();
        lost.await(PATIENCE.toSeconds() * 2, TimeUnit.SECONDS);
      }
    };
    try (Session session = client.openSession()) {
      session.group("many").ensureMap(MapSpec.ranges(count).holdsData(false));
      session.group("many").join("w", SPEC).own(calls);
      assigned.await();
      session.write("DELETE", "/v1/groups/many/members/w", null);
      assertTrue(lost.await(PATIENCE.toSeconds(), TimeUnit.SECONDS));
    }
  }

  private static void await(Router router, BooleanSupplier condition) throws InterruptedException {
    for (long seen = router.zxid(); !condition.getAsBoolean(); seen = router.zxid()) {
      assertTrue(router.awaitChange(seen, PATIENCE), "the router has not changed");
    }
  }

  private static class Recorder implements PartitionHandler {
    final BlockingQueue<String> events = new LinkedBlockingQueue<>();

    void expect(String... expected) throws InterruptedException {
      for (String event : expected) {
        assertEquals(event, events.poll(PATIENCE.toSeconds(), TimeUnit.SECONDS));
      }
    }

    @Override
    public void assigned(OwnedPartition owned) throws InterruptedException {
      events.add("assigned " + owned.partition().name());
    }

    @Override
    public void revoked(OwnedPartition owned) {
      events.add("revoked " + owned.partition().name());
    }

    @Override
    public void lost(OwnedPartition owned) throws InterruptedException {
      events.add("lost " + owned.partition().name());
    }

    @Override
    public void dropped(Partition partition) {
      events.add("dropped " + partition.name());
    }
  }
}

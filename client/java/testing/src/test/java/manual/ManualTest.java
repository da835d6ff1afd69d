package manual;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.folkmoot.Cache;
import io.github.folkmoot.Campaign;
import io.github.folkmoot.Client;
import io.github.folkmoot.Consumption;
import io.github.folkmoot.Discovery;
import io.github.folkmoot.Grant;
import io.github.folkmoot.Group;
import io.github.folkmoot.MapSpec;
import io.github.folkmoot.Member;
import io.github.folkmoot.MemberInfo;
import io.github.folkmoot.MemberSpec;
import io.github.folkmoot.Node;
import io.github.folkmoot.OwnedPartition;
import io.github.folkmoot.PartitionHandler;
import io.github.folkmoot.Queue;
import io.github.folkmoot.Route;
import io.github.folkmoot.Router;
import io.github.folkmoot.Session;
import io.github.folkmoot.testing.DevServer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** Runs the examples of docs/use/java.md. It is outside the library's packages, as a user's code is. */
class ManualTest {
  @AutoClose
  private static final DevServer SERVER = DevServer.start();

  @AutoClose
  private final Client client = Client.connect(SERVER.config());

  @BeforeAll
  static void mountPlugins() {
    SERVER.run("mount", "add", "/locks", "lock");
  }

  /** A service in a thread of its own. */
  private static final class Running {
    private final FutureTask<Void> task;
    private final Thread thread;

    Running(Runnable service) {
      task = new FutureTask<>(service, null);
      thread = new Thread(task);
      thread.start();
    }

    /** Waits for a condition, and fails if the service does. JUnit's timeout limits the wait. */
    void await(Callable<Boolean> condition) throws Exception {
      while (!condition.call()) {
        if (task.isDone()) {
          task.get();
          throw new AssertionError("the service has returned");
        }
        Thread.sleep(10);
      }
    }

    void shutDown() throws Exception {
      thread.interrupt();
      task.get();
    }
  }

  @Test
  void nodes() throws Exception {
    Session session = client.session();
    session.put("/greeting", "hello");
    String greeting = session.get("/greeting").text();
    Optional<Node> farewell = session.find("/farewell"); // empty, whereas get throws no-node
    assertEquals("hello", greeting);
    assertEquals(Optional.empty(), farewell);
  }

  @Test
  void lock() throws Exception {
    try (Grant grant = client.lock("/locks", "nightly")) {
      // The guard refuses the write if the lock was lost.
      grant.session().put("/report", "done", grant.guard());
    }
    assertEquals("done", client.session().get("/report").text());
    client.tryLock("/locks", "nightly", Duration.ZERO).orElseThrow().close();
  }

  @Test
  void leadAndConsume() throws Exception {
    SERVER.run("mount", "add", "/elections", "election");
    SERVER.run("mount", "add", "/queues", "queue");
    BlockingQueue<String> outbox = new LinkedBlockingQueue<>();
    Running scheduler = new Running(() -> {
      client.lead(new Campaign("/elections", "scheduler", "w1"), leadership -> {
        while (leadership.isSafe()) {
          leadership.session().queue("/queues", "mail").put("report");
          Thread.sleep(60_000);
        }
      });
    });
    Running mailer = new Running(() -> {
      client.consume(new Consumption("/queues", "mail"), delivery -> outbox.put(delivery.item(String.class)));
    });
    scheduler.await(() -> !outbox.isEmpty());
    scheduler.shutDown();
    mailer.shutDown();
    assertEquals(List.of("report"), List.copyOf(outbox));
    assertEquals(new Queue.Length(0, 0, 0, 0), client.session().queue("/queues", "mail").length());
  }

  @Test
  void joinAndCache() throws Exception {
    SERVER.run("put", "--parents", "/settings/colour", "red");
    Running member = new Running(() -> {
      client.join("web", "w1", MemberSpec.at("10.0.0.7:9000"));
    });
    member.await(() -> !client.session().group("web").members().isEmpty());
    try (Cache settings = client.cache("/settings"); Discovery web = client.discover("web")) {
      String colour = settings.get("/settings/colour").map(Cache.Entry::text).orElse("grey");
      List<MemberInfo> available = web.members().stream().filter(MemberInfo::isAvailable).toList();
      assertEquals("red", colour);
      assertEquals(List.of("w1"), available.stream().map(MemberInfo::id).toList());
    }
    member.shutDown();
    assertTrue(client.session().group("web").members().stream().noneMatch(MemberInfo::isAvailable));
  }

  @Test
  void partitions() throws Exception {
    Map<Integer, OwnedPartition> served = new ConcurrentHashMap<>();
    PartitionHandler handler = new PartitionHandler() {
      @Override
      public void assigned(OwnedPartition partition) {
        served.put(partition.id(), partition);
      }

      @Override
      public void revoked(OwnedPartition partition) {
        served.remove(partition.id()); // finish the work: the next owner waits
      }

      @Override
      public void lost(OwnedPartition partition) {
        served.remove(partition.id()); // stop at once
      }
    };
    Running owner = new Running(() -> {
      client.run(session -> {
        Group shards = session.group("shards");
        shards.ensureMap(MapSpec.ranges(12));
        try (Member me = shards.join("w1", MemberSpec.at("10.0.0.7:9000"))) {
          me.own(handler).await();
        }
      });
    });
    owner.await(() -> served.size() == 12);
    try (Router router = client.router("shards")) {
      Optional<String> address = router.route("user:17").flatMap(Route::owner).map(Route.Peer::address);
      assertEquals(Optional.of("10.0.0.7:9000"), address);
    }
    owner.shutDown();
    assertTrue(served.isEmpty());
  }
}

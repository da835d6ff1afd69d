package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.folkmoot.testing.DevServer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The client's life in a JVM, which the conformance suite does not reach. JUnit's timeout limits the waits. */
class ClientTest {
  private static final int EXIT_STATUS = 3;

  @AutoClose
  private static final DevServer SERVER = DevServer.start();

  @AutoClose
  private final Client client = Client.connect(SERVER.config());

  /** A program with a shutdown hook, which exits in its work or in a callback. */
  static final class Exiting implements PartitionHandler {
    static void main(String[] arguments) {
      Config config = Config.builder().endpoints(arguments[0]).shutdownTimeout(Duration.ofMillis(100)).build();
      Client client = Client.connect(config);
      Runtime.getRuntime().addShutdownHook(new Thread(client::close));
      client.run(session -> {
        if (arguments[1].equals("work")) {
          System.exit(EXIT_STATUS);
        }
        own(session);
      });
    }

    private static void own(Session session) {
      try {
        session.group("exiting").ensureMap(MapSpec.ranges(1));
        session.group("exiting").join("w", MemberSpec.at("w.example:9000")).own(new Exiting()).await();
      } catch (InterruptedException _) {
        // The hook has shut the service down.
      }
    }

    @Override
    public void assigned(OwnedPartition partition) {
      throw new IllegalStateException("the disk has failed");
    }

    @Override
    public void revoked(OwnedPartition partition) {}

    @Override
    public void lost(OwnedPartition partition) {
      System.exit(EXIT_STATUS);
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"work", "callback"})
  void aShutdownHookDoesNotWaitForTheThreadThatExits(String place) throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    Process jvm = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-classpath",
        System.getProperty("java.class.path"), Exiting.class.getName(), SERVER.url(), place).start();
    try {
      assertEquals(EXIT_STATUS, jvm.waitFor());
    } finally {
      jvm.destroyForcibly();
    }
  }

  @Test
  void theWorkOfTwoServicesCanCloseTheClient() throws InterruptedException {
    CyclicBarrier bothRun = new CyclicBarrier(2);
    CountDownLatch closed = new CountDownLatch(2);
    for (int i = 0; i < 2; i++) {
      Thread.startVirtualThread(() -> client.run(_ -> {
        meet(bothRun);
        client.close();
        closed.countDown();
      }));
    }
    closed.await();
  }

  private static void meet(CyclicBarrier barrier) {
    try {
      barrier.await();
    } catch (Exception _) {
      // The other work has passed the barrier, and begun the close.
    }
  }

  @Test
  void aBusyCommonPoolDelaysNoRequest() throws InterruptedException {
    CountDownLatch busy = new CountDownLatch(ForkJoinPool.getCommonPoolParallelism());
    CountDownLatch end = new CountDownLatch(1);
    try {
      for (int i = 0; i < ForkJoinPool.getCommonPoolParallelism(); i++) {
        ForkJoinPool.commonPool().submit(() -> {
          busy.countDown();
          end.await();
          return null;
        });
      }
      busy.await();
      client.session().put("/busy", "written");
      assertEquals("written", client.session().get("/busy").text());
    } finally {
      end.countDown();
    }
  }

  @Test
  void aCallbackHasTheClassLoaderOfTheClientsCreator() throws Exception {
    ClassLoader loader = new ClassLoader() {};
    CompletableFuture<Client> created = new CompletableFuture<>();
    Thread creator = new Thread(() -> created.complete(Client.connect(SERVER.config())));
    creator.setContextClassLoader(loader);
    creator.start();
    CompletableFuture<ClassLoader> found = new CompletableFuture<>();
    try (Client other = created.get()) {
      other.session().onEnd(() -> found.complete(Thread.currentThread().getContextClassLoader()));
    }
    assertSame(loader, found.get());
  }

  @Test
  void aCacheNotifiesAgainAfterAnErrorOfItsListener() throws InterruptedException {
    BlockingQueue<Set<String>> views = new LinkedBlockingQueue<>();
    try (Cache cache = client.cache("/notified")) {
      cache.onChange(() -> {
        views.add(cache.view().keySet());
        throw new AssertionError("a listener can throw anything");
      });
      client.session().create("/notified", "");
      assertEquals(Set.of("/notified"), views.take());
      client.session().create("/notified/child", "");
      assertEquals(Set.of("/notified", "/notified/child"), views.take());
    }
  }

  @Test
  void aDeliveryIsUnsafeWhenItsTimeHasPassedEvenIfNoTimerHasRun() throws Exception {
    SERVER.run("mount", "add", "/paused", "queue");
    client.session().queue("/paused", "q").put("item");
    CompletableFuture<Boolean> wasSafe = new CompletableFuture<>();
    CountDownLatch unsafe = new CountDownLatch(1);
    Consumption consumption = new Consumption("/paused", "q", Duration.ofSeconds(3));
    Thread.startVirtualThread(() -> client.consume(consumption, delivery -> {
      if (wasSafe.complete(delivery.isSafe())) {
        // Like a pause of the process, this holds back both the extensions and the interruption.
        client.timer.submit(() -> {
          unsafe.await();
          return null;
        });
        while (delivery.isSafe()) {
          LockSupport.parkNanos(10_000_000);
        }
        unsafe.countDown();
      }
    }));
    unsafe.await();
    assertTrue(wasSafe.get());
  }

  @Test
  void consumeSkipsAnItemThatWasLostOnItsWay() throws Exception {
    SERVER.run("mount", "add", "/queues", "queue");
    Consumption consumption = new Consumption("/queues", "late", Duration.ofSeconds(3));
    BlockingQueue<String> items = new LinkedBlockingQueue<>();
    CompletableFuture<Session> consuming = new CompletableFuture<>();
    var consumer = new Consuming(client, consumption, delivery -> items.add(delivery.item(String.class)));
    Thread thread = Thread.startVirtualThread(() -> Service.serve(client, (running, session) -> {
      consuming.complete(session);
      return consumer.make(running, session);
    }));
    while (!SERVER.run("mount", "show", "/queues").contains("Waiting")) {
      assertTrue(thread.isAlive());
    }
    Queue queue = client.session().queue("/queues", "late");
    // The lock keeps the response with the item from being applied, like a pause of the process.
    synchronized (consuming.get().lock) {
      queue.put("item");
      queue.take().ack();
    }
    queue.put("next");
    assertEquals("next", items.take());
  }
}

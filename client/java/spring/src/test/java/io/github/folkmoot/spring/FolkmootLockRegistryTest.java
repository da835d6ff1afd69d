package io.github.folkmoot.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.folkmoot.Client;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import io.github.folkmoot.testing.DevServer;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.Lock;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.integration.leader.event.AbstractLeaderEvent;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.integration.util.CheckedRunnable;

class FolkmootLockRegistryTest {
  @AutoClose
  private static final DevServer SERVER = DevServer.start();

  @AutoClose
  private final Client client = Client.connect(SERVER.config());
  private final FolkmootLockRegistry locks = new FolkmootLockRegistry(client);

  /** Its locks are in another session, like those of another process. */
  @AutoClose("destroy")
  private final FolkmootLockRegistry rival = new FolkmootLockRegistry(SERVER.config());

  @BeforeAll
  static void mount() {
    SERVER.run("mount", "add", "/locks", "lock");
  }

  private static <T> FutureTask<T> inAnotherThread(Callable<T> work) {
    FutureTask<T> task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }

  private static boolean tryNow(Lock lock) {
    return assertDoesNotThrow(() -> lock.tryLock(0, SECONDS));
  }

  private static boolean isFree(Lock lock) {
    boolean isTaken = tryNow(lock);
    if (isTaken) {
      lock.unlock();
    }
    return isTaken;
  }

  /** JUnit's timeout limits the wait. */
  private static void await(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(10);
    }
  }

  private static void awaitWaiter() throws InterruptedException {
    await(() -> SERVER.run("mount", "show", "/locks").contains("Waiting"));
  }

  @Test
  void aLockIsReentrantForItsThreadOnly() throws Exception {
    FolkmootLock lock = locks.obtain("reentrant");
    lock.lock();
    long token = lock.grant().token();
    locks.expireUnusedOlderThan(0);
    assertEquals(lock, locks.obtain("reentrant"));
    assertNotEquals(lock, rival.obtain("reentrant"));
    assertEquals(token, locks.executeLocked("reentrant", () -> locks.obtain("reentrant").grant().token()));

    assertFalse(inAnotherThread(lock::tryLock).get());
    assertFalse(inAnotherThread(() -> lock.tryLock(50, MILLISECONDS)).get());
    assertFalse(rival.obtain("reentrant").tryLock(-1, SECONDS));
    inAnotherThread(() -> assertThrows(IllegalMonitorStateException.class, lock::unlock)).get();

    lock.unlock();
    assertThrows(IllegalMonitorStateException.class, lock::unlock);
    assertThrows(IllegalMonitorStateException.class, lock::grant);
    FolkmootLock next = rival.obtain("reentrant");
    assertTrue(next.tryLock(Long.MAX_VALUE, SECONDS));
    assertTrue(next.grant().token() > token);
    next.unlock();
  }

  @Test
  void theBeanHasTheInterfacesOfZookeeperLockRegistry() {
    DefaultListableBeanFactory beans = new DefaultListableBeanFactory();
    beans.registerBeanDefinition("locks", new RootBeanDefinition(FolkmootLockRegistry.class, () -> rival));
    for (Class<?> type : List.of(LockRegistry.class, ExpirableLockRegistry.class, DisposableBean.class)) {
      assertSame(rival, beans.getBean(type));
    }
    beans.destroySingletons();
    assertThrows(FolkmootException.class, rival.obtain("bean")::lock);
  }

  @Test
  void anInterruptionEndsEachWaitAsWithZookeeperLockRegistry() throws Exception {
    Lock lock = locks.obtain("interrupted");
    Lock held = rival.obtain("interrupted");
    held.lock();
    // The first waits in the cluster, and the second behind the first.
    FutureTask<Boolean> first = new FutureTask<>(() -> {
      assertInstanceOf(InterruptedException.class, assertThrows(IllegalStateException.class, lock::lock).getCause());
      return Thread.interrupted();
    });
    FutureTask<?> second = new FutureTask<>(() -> assertThrows(InterruptedException.class, lock::lockInterruptibly));
    Thread inCluster = Thread.ofPlatform().start(first);
    awaitWaiter();
    Thread behind = Thread.ofPlatform().start(second);
    await(() -> behind.getState() == Thread.State.TIMED_WAITING);
    behind.interrupt();
    second.get();
    inCluster.interrupt();
    assertTrue(first.get());
    held.unlock();
    rival.executeLocked("interrupted", () -> assertFalse(isFree(lock)));
  }

  @Test
  void anInterruptedThreadTakesOnlyALockThatItHolds() {
    Lock lock = locks.obtain("cancelled");
    Thread.currentThread().interrupt();
    assertFalse(lock.tryLock());
    assertThrows(IllegalStateException.class, lock::lock);
    assertTrue(Thread.interrupted());

    lock.lock();
    Thread.currentThread().interrupt();
    lock.lock();
    lock.unlock();
    lock.unlock();
    assertTrue(Thread.interrupted());
  }

  @Test
  void executeLockedReleasesAfterAFailureAndKeepsItsLimit() throws Exception {
    CheckedRunnable<IOException> failing = () -> {
      throw new IOException("the work has failed");
    };
    assertThrows(IOException.class, () -> locks.executeLocked("executed", failing));
    rival.executeLocked("executed", () -> {
      assertThrows(TimeoutException.class, () -> locks.executeLocked("executed", Duration.ofMillis(1), failing));
    });
  }

  @Test
  void moreThreadsCanWaitThanASessionHasHolds() throws Exception {
    Lock held = rival.obtain("hot");
    held.lock();
    Lock lock = locks.obtain("hot");
    List<FutureTask<?>> waits = new ArrayList<>();
    List<Thread> threads = new ArrayList<>();
    for (int i = 0; i < 3100; i++) {
      waits.add(new FutureTask<>(() -> assertThrows(InterruptedException.class, lock::lockInterruptibly)));
      threads.add(Thread.startVirtualThread(waits.getLast()));
    }
    await(() -> threads.stream().allMatch(it -> it.getState() == Thread.State.TIMED_WAITING || !it.isAlive()));
    threads.forEach(Thread::interrupt);
    for (FutureTask<?> wait : waits) {
      wait.get();
    }
    held.unlock();
  }

  @Test
  void aValidKeyNamesTheLockOfOtherClients() throws Exception {
    String longestPath = "a/" + "~".repeat(72) + "b";
    for (String key : List.of("db/migrate", "ü 🔒", "...", "ü".repeat(100), "%".repeat(200), longestPath)) {
      try (Grant grant = client.lock("/locks", key)) {
        assertFalse(isFree(rival.obtain(key)), key);
        assertTrue(grant.isSafe());
      }
    }
  }

  @Test
  void anyOtherStringIsAKeyToo() {
    List<String> keys = List.of("", ".", "a/../b", "/a", "a/", "a#1", "a#2", "a\n", "\u0085", "\ud800",
        "ü".repeat(100) + "a", "ü".repeat(100) + "b", "a/" + "~".repeat(72) + "bc");
    keys.forEach(key -> assertTrue(tryNow(locks.obtain(key)), key));
    keys.forEach(key -> assertFalse(isFree(rival.obtain(key)), key));
    keys.forEach(key -> locks.obtain(key).unlock());
    assertEquals("sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855", LockNames.forKey(""));
    assertThrows(IllegalArgumentException.class, () -> locks.obtain(7));
    assertThrows(IllegalArgumentException.class, () -> locks.obtain(null));
  }

  @Test
  void theHolderOfALostLockGetsAnException() throws Exception {
    FolkmootLock lock = locks.obtain("lost");
    lock.lock();
    lock.lock();
    SERVER.run("revoke", "--now", "/locks/lost");
    await(() -> lock.grant().leaseLeft().isZero());
    assertThrows(ConcurrentModificationException.class, lock::tryLock);
    assertFalse(inAnotherThread(() -> isFree(lock)).get(), "the former holder is still inside");
    lock.unlock();
    assertThrows(ConcurrentModificationException.class, lock::unlock);
    assertTrue(isFree(lock));
  }

  @Test
  void aHolderThatStopsInTimeGetsNoException() throws Exception {
    FolkmootLock lock = locks.obtain("revoked");
    lock.lock();
    FutureTask<String> revocation = inAnotherThread(() -> SERVER.run("revoke", "/locks/revoked"));
    await(() -> !lock.grant().isSafe());
    lock.unlock();
    revocation.get();
  }

  @Test
  void aLeaderInitiatorResignsAtARevocationAndLeadsAgain() throws Exception {
    BlockingQueue<AbstractLeaderEvent> events = new LinkedBlockingQueue<>();
    LockRegistryLeaderInitiator initiator = new LockRegistryLeaderInitiator(locks);
    initiator.setApplicationEventPublisher(event -> events.add((AbstractLeaderEvent) event));
    initiator.start();
    try {
      assertInstanceOf(OnGrantedEvent.class, events.take());
      SERVER.run("revoke", "/locks/leader");
      assertInstanceOf(OnRevokedEvent.class, events.take());
      assertInstanceOf(OnGrantedEvent.class, events.take());
      assertFalse(isFree(rival.obtain("leader")));
    } finally {
      initiator.destroy();
    }
  }

  @Test
  void tryLockReturnsFalseInAnOutageAndThrowsAtAMistake() throws Exception {
    DevServer ended = DevServer.start();
    ended.close();
    try (Client unserved = Client.connect(ended.config())) {
      assertFalse(new FolkmootLockRegistry(unserved).obtain("a").tryLock(100, MILLISECONDS));
    }
    assertThrows(FolkmootException.class, new FolkmootLockRegistry(client, "/missing").obtain("a")::lock);
  }

  @Test
  void destroyClosesOnlyTheRegistrysOwnClient() throws Exception {
    Lock held = locks.obtain("destroyed");
    held.lock();
    FutureTask<Boolean> waiter = inAnotherThread(() -> rival.obtain("destroyed").tryLock(1000, SECONDS));
    awaitWaiter();
    rival.destroy();
    assertInstanceOf(FolkmootException.class, assertThrows(ExecutionException.class, waiter::get).getCause());
    held.unlock();
    locks.destroy();
    client.tryLock("/locks", "destroyed", Duration.ZERO).orElseThrow().close();
  }
}

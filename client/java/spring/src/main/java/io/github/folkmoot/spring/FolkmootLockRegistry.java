package io.github.folkmoot.spring;

import io.github.folkmoot.Client;
import io.github.folkmoot.Config;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;

/**
 * A registry of locks in a Folkmoot cluster, which can replace a {@code ZookeeperLockRegistry}.
 *
 * <p>The locks exclude all other threads, in this process and in others. Any string can be a key. A key that is a valid
 * name of a lock is that lock's name, so it also excludes holders in other languages. Any other key has the name
 * {@code sha256:} with the hexadecimal hash of its UTF-8 bytes.
 *
 * <p>The class works with Spring Integration 6.5 and 7. With 7, Spring injects it as a {@code LockRegistry<Lock>}.
 * Declare the bean with this class as its type, which avoids a warning about an unchecked conversion.
 */
public final class FolkmootLockRegistry implements ExpirableLockRegistry, DisposableBean {
  private static final String STANDARD_MOUNT = "/locks";

  private final Client client;
  private final boolean ownsClient;
  private final String mount;
  private final ConcurrentMap<String, FolkmootLock.Turn> turns = new ConcurrentHashMap<>();

  /** Creates a registry of the locks at {@code /locks}, with a client of its own. It connects at its first use. */
  public FolkmootLockRegistry(Config config) {
    this(config, STANDARD_MOUNT);
  }

  /** Creates a registry of the locks at a mount of the lock plugin, with a client of its own. */
  public FolkmootLockRegistry(Config config, String mount) {
    this(Objects.requireNonNull(mount, "mount"), Client.connect(config), true);
  }

  /** Creates a registry of the locks at {@code /locks}, with a client that you close. */
  public FolkmootLockRegistry(Client client) {
    this(client, STANDARD_MOUNT);
  }

  /** Creates a registry of the locks at a mount of the lock plugin, with a client that you close. */
  public FolkmootLockRegistry(Client client, String mount) {
    this(Objects.requireNonNull(mount, "mount"), Objects.requireNonNull(client, "client"), false);
  }

  private FolkmootLockRegistry(String mount, Client client, boolean ownsClient) {
    this.client = client;
    this.ownsClient = ownsClient;
    this.mount = mount;
  }

  /**
   * Returns the lock for a key, without a request to the cluster. All results for one key are equal, and share their
   * state.
   *
   * @throws IllegalArgumentException if the key is not a string
   */
  @Override
  public FolkmootLock obtain(Object key) {
    if (!(key instanceof String text)) {
      String found = key == null ? "null" : "a " + key.getClass().getName();
      throw new IllegalArgumentException("the key of a lock is " + found + ": pass a string");
    }
    return new FolkmootLock(client, mount, LockNames.forKey(text), turns);
  }

  /** Has no effect, because the registry keeps nothing of a lock that no thread holds. */
  @Override
  public void expireUnusedOlderThan(long age) {
  }

  /** Closes the client if the registry has created it. That frees all locks, and no wait gets one any more. */
  @Override
  public void destroy() {
    if (ownsClient) {
      client.close();
    }
  }

  // Under Spring Integration 7, this class has a raw supertype. Without these four methods, a caller would get the
  // work's result as an Object, and would have to catch a Throwable.

  @Override
  public <E extends Throwable> void executeLocked(Object key, CheckedRunnable<E> work) throws E, InterruptedException {
    ExpirableLockRegistry.super.executeLocked(key, work);
  }

  @Override
  public <T, E extends Throwable> T executeLocked(Object key, CheckedCallable<T, E> work)
      throws E, InterruptedException {
    return ExpirableLockRegistry.super.executeLocked(key, work);
  }

  @Override
  public <E extends Throwable> void executeLocked(Object key, Duration limit, CheckedRunnable<E> work)
      throws E, InterruptedException, TimeoutException {
    ExpirableLockRegistry.super.executeLocked(key, limit, work);
  }

  @Override
  public <T, E extends Throwable> T executeLocked(Object key, Duration limit, CheckedCallable<T, E> work)
      throws E, InterruptedException, TimeoutException {
    return ExpirableLockRegistry.super.executeLocked(key, limit, work);
  }
}

package io.github.folkmoot;

/**
 * The function that a service calls. It runs in a thread of the library, and must return when that thread is
 * interrupted. Make it safe to repeat, because it can run again even after a write whose outcome is unknown.
 *
 * @param <T> what the service lends to the work
 * @param <E> the work's checked exception, which the service can throw
 */
@FunctionalInterface
public interface Work<T, E extends Exception> {
  /** Does the work. */
  void run(T subject) throws E, InterruptedException;
}

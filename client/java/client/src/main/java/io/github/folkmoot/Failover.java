package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * The attempts at a request that is safe to repeat, at one server after the other. A silent attempt stays open beside
 * the next, because its server, or this process, may only be slow.
 */
final class Failover {
  /** Servers give up on a read after 10 s. A longer silence is a failure of the server or the connection. */
  private static final Duration PATIENCE = Duration.ofSeconds(15);

  private final Transport transport;
  private final Request request;
  private final Moment limit;
  private final CompletableFuture<FolkmootException> ended;
  private final List<Exchange> open = new ArrayList<>();
  /** The endpoints whose handshakes, or checks before an opening, fail for a lasting reason. */
  private final Set<String> unusable = new HashSet<>();
  private FolkmootException lastError;
  /** A learned server's refusal of the credential, or null. That server can belong to another cluster by now. */
  private FolkmootException denial;

  /** The limit does not end a response that is arriving. The signal ends the attempts with its error. */
  Failover(Transport transport, Request request, Moment limit, CompletableFuture<FolkmootException> ended) {
    this.transport = transport;
    this.request = request;
    this.limit = limit;
    this.ended = ended;
  }

  Response run(int firstServer) throws InterruptedException {
    Backoff pauses = Backoff.forRequests();
    Duration quiet = transport.roundTrip.allowFor(Transport.QUIET);
    try {
      for (int server = firstServer; !ended.isDone() && !limit.hasPassed(); server = transport.after(server)) {
        Waits.checkInterruption();
        Exchange latest = transport.start(server, request, Moment.min(PATIENCE, limit.left()), null);
        open.add(latest);
        Response success = awaitWhileActive(latest, quiet);
        if (success == null && open.contains(latest)) {
          // All servers can be slow, and further attempts would add to their load.
          quiet = Moment.min(quiet.multipliedBy(2), PATIENCE);
          transport.reconnect();
        } else if (success == null) {
          success = await(Moment.after(pauses.next()).orEarlier(limit));
        }
        if (success != null) {
          return success;
        }
      }
      if (ended.isDone()) {
        throw ended.join().copy();
      }
      throw denial == null ? FolkmootException.timeout(false, lastError) : denial.copy();
    } finally {
      open.forEach(attempt -> attempt.response.cancel(false));
    }
  }

  /** Returns the success of any attempt, or null once the latest one has failed or fallen silent. */
  private Response awaitWhileActive(Exchange latest, Duration quiet) throws InterruptedException {
    Response success;
    do {
      success = await(latest.lastProgress().plus(quiet));
    } while (success == null && open.contains(latest) && !ended.isDone()
        && !latest.lastProgress().plus(quiet).hasPassed());
    return success;
  }

  /** Waits for the end of any attempt, and returns a success or null. */
  private Response await(Moment until) throws InterruptedException {
    List<CompletableFuture<?>> signals = new ArrayList<>(List.of(ended));
    open.forEach(attempt -> signals.add(attempt.response));
    Waits.any(until, signals.toArray(new CompletableFuture<?>[0]));
    for (Exchange attempt : open.stream().filter(it -> it.response.isDone()).toList()) {
      open.remove(attempt);
      Response response = attempt.response.join();
      if (response.error() == null) {
        return response;
      }
      recordFailure(attempt.endpoint, response);
    }
    return null;
  }

  void recordFailure(String endpoint, Response failure) {
    lastError = failure.error();
    if (lastError.retryable()) {
      return;
    }
    if (failure.status() != 0) {
      throw lastError.copy();
    }
    // The request was not sent, and the reason may concern only this endpoint.
    if (!lastError.is(Codes.NO_SERVER_REACHABLE)) {
      denial = lastError;
    }
    unusable.add(endpoint);
    if (unusable.size() >= transport.servers()) {
      throw (denial == null ? lastError : denial).copy();
    }
  }
}

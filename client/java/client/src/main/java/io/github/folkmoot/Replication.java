package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** One call of {@link OwnedPartition#replicate} (rule R89). Only the sends run outside the caller's thread. */
final class Replication {
  private static final Duration WITHDRAW_AGAIN_AFTER = Duration.ofSeconds(1);

  private enum State { PENDING, HAS_WRITE, WITHDRAWN, REFUSED }

  private final OwnedPartition partition;
  private final Duration patience;
  private final OwnedPartition.Sender sender;
  /** One transfer for each follower of the last list, in its order. */
  private List<Transfer> transfers = List.of();

  Replication(OwnedPartition partition, Duration patience, OwnedPartition.Sender sender) {
    this.partition = partition;
    this.patience = patience;
    this.sender = sender;
  }

  void run() throws InterruptedException {
    try {
      while (true) {
        // The write is judged by a list and a lease from after the last result.
        transfers.forEach(Transfer::collectResult);
        CompletableFuture<?> changed = partition.nextChange();
        Followers followers = partition.followers();
        follow(followers.list());
        if (mayAcknowledge(followers)) {
          return;
        }
        awaitProgress(changed);
      }
    } finally {
      transfers.forEach(Transfer::stop);
    }
  }

  private void follow(List<Follower> list) {
    List<Transfer> next = new ArrayList<>();
    for (Follower listed : list) {
      Optional<Transfer> running = transfers.stream().filter(known -> known.isFor(listed)).findAny();
      next.add(running.orElseGet(() -> new Transfer(listed)));
    }
    transfers.stream().filter(former -> !next.contains(former)).forEach(Transfer::stop);
    transfers = next;
  }

  private boolean mayAcknowledge(Followers followers) {
    List<Follower> reached = new ArrayList<>();
    for (int i = 0; i < transfers.size(); i++) {
      Transfer transfer = transfers.get(i);
      if (transfer.state == State.REFUSED) {
        throw transfer.refusal;
      } else if (transfer.state == State.HAS_WRITE) {
        reached.add(followers.list().get(i));
      }
    }
    if (transfers.stream().anyMatch(transfer -> transfer.state == State.PENDING)) {
      return false;
    }
    if (!followers.areEnough()) {
      throw OwnedPartition.tooFewReplicas(partition.id());
    }
    // A list that still has a withdrawn follower can also lack the readiness of another one, so the next one decides.
    return new Followers(followers.token(), reached, followers.minReplicas()).areEnough();
  }

  private void awaitProgress(CompletableFuture<?> changed) throws InterruptedException {
    List<CompletableFuture<?>> signals = new ArrayList<>(List.of(changed, partition.tenure.stopped));
    Moment limit = Moment.NEVER;
    for (Transfer transfer : transfers) {
      if (transfer.state != State.PENDING) {
        continue;
      }
      signals.add(transfer.sent);
      if (transfer.withdrawal == null && transfer.withdrawAt.hasPassed()) {
        transfer.withdrawal = partition.replicas.withdrawals.add(partition, transfer.follower, transfer.lastFailure);
      }
      if (transfer.withdrawal != null) {
        signals.add(transfer.withdrawal);
      } else if (transfer.withdrawAt.isBefore(limit)) {
        limit = transfer.withdrawAt;
      }
    }
    Waits.any(limit, signals.toArray(CompletableFuture<?>[]::new));
  }

  /** The progress of the write at one follower. */
  private final class Transfer {
    final Follower follower;
    final CompletableFuture<Void> sent = new CompletableFuture<>();
    final Thread sending;
    Moment withdrawAt = Moment.after(patience);
    CompletableFuture<Void> withdrawal;
    State state = State.PENDING;
    FolkmootException refusal;
    volatile Throwable lastFailure;
    /** A sender can swallow its interruption. */
    final CompletableFuture<Void> stopped = new CompletableFuture<>();

    Transfer(Follower follower) {
      this.follower = follower;
      // A follower that hangs holds a thread for each write. A virtual one is cheap.
      sending = partition.replicas.session.client.virtualThreads("folkmoot-replication").newThread(this::keepSending);
      sending.start();
    }

    /** Returns whether a listed follower continues this transfer. A new preparation needs the write again. */
    boolean isFor(Follower listed) {
      boolean isSameCopy = !listed.isCopying() || listed.preparation() == follower.preparation();
      return listed.member().equals(follower.member()) && listed.incarnation() == follower.incarnation() && isSameCopy;
    }

    private void keepSending() {
      Backoff pauses = new Backoff(Duration.ofMillis(10), Duration.ofMillis(200));
      while (!stopped.isDone() && !sent.isDone()) {
        try {
          sender.send(follower);
          sent.complete(null);
        } catch (Throwable failure) {
          lastFailure = failure;
          Client.LOG.debug("cannot send a write of {} to {}", partition, follower.member(), failure);
          Waits.anyUninterruptibly(Moment.after(pauses.next()), stopped);
        }
      }
    }

    void collectResult() {
      if (state != State.PENDING) {
        return;
      }
      if (sent.isDone()) {
        state = State.HAS_WRITE;
      } else if (withdrawal != null && withdrawal.isDone()) {
        collectWithdrawal();
      }
      if (state != State.PENDING) {
        stop();
      }
    }

    private void collectWithdrawal() {
      try {
        Waits.result(withdrawal);
        state = State.WITHDRAWN;
      } catch (FolkmootException error) {
        if (error.is(Codes.TOO_FEW_REPLICAS) || error.is(Codes.NOT_OWNER)) {
          state = State.REFUSED;
          refusal = error;
        } else {
          Client.LOG.warn("cannot withdraw {} from {}: {}", follower.member(), partition, error.getMessage());
          withdrawal = null;
          withdrawAt = Moment.after(WITHDRAW_AGAIN_AFTER);
        }
      }
    }

    void stop() {
      if (stopped.complete(null) && !sent.isDone()) {
        sending.interrupt();
      }
      if (withdrawal != null) {
        withdrawal.cancel(false);
      }
    }
  }
}

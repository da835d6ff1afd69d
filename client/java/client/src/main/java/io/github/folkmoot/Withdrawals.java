package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * A member's withdrawals of followers, which are sent one request at a time. A follower that hangs causes one for each
 * write, so equal ones are combined.
 */
final class Withdrawals {
  /** The servers' limit. */
  private static final int ENTRIES_PER_REQUEST = 256;

  record Entry(int partition, long token, String follower, long incarnation) {}

  private final Member member;
  /** A caller must not join a withdrawal that was sent, because that can have taken effect before its write. */
  private Map<Entry, List<CompletableFuture<Void>>> unsent = new LinkedHashMap<>();
  private boolean isSending;

  Withdrawals(Member member) {
    this.member = member;
  }

  /**
   * Returns a future of the cluster's decision. Cancel it when you no longer need the withdrawal.
   *
   * @param cause the failure of the last send, or null
   */
  synchronized CompletableFuture<Void> add(OwnedPartition partition, Follower follower, Throwable cause) {
    CompletableFuture<Void> recorded = new CompletableFuture<>();
    Entry entry = new Entry(partition.id(), partition.token(), follower.member(), follower.incarnation());
    if (cause != null && !unsent.containsKey(entry)) {
      Client.LOG.warn("withdrawing {} from {}, because a send has failed", follower.member(), partition, cause);
    }
    unsent.computeIfAbsent(entry, _ -> new ArrayList<>()).add(recorded);
    if (!isSending) {
      isSending = true;
      member.session.client.threads.execute(this::sendAll);
    }
    return recorded;
  }

  private synchronized Map<Entry, List<CompletableFuture<Void>>> takeWanted() {
    var wanted = unsent;
    unsent = new LinkedHashMap<>();
    wanted.values().removeIf(callers -> callers.stream().allMatch(CompletableFuture::isCancelled));
    isSending = !wanted.isEmpty();
    return wanted;
  }

  private void sendAll() {
    for (var wanted = takeWanted(); !wanted.isEmpty(); wanted = takeWanted()) {
      for (List<Entry> entries : Reports.chunks(List.copyOf(wanted.keySet()), ENTRIES_PER_REQUEST)) {
        send(entries, wanted);
      }
    }
  }

  private void send(List<Entry> entries, Map<Entry, List<CompletableFuture<Void>>> callers) {
    FolkmootException failure;
    try {
      JsonNode results = member.post("withdraw", Json.object("withdrawals", entries)).path("results");
      for (int i = 0; i < entries.size(); i++) {
        decide(callers.get(entries.get(i)), errorFor(entries.get(i), results.path(i).asText()));
      }
      return;
    } catch (FolkmootException error) {
      failure = error;
    } catch (InterruptedException _) {
      failure = new FolkmootException(Codes.OUTCOME_UNKNOWN, "the withdrawal was interrupted").asUnknown();
    }
    for (Entry entry : entries) {
      decide(callers.get(entry), failure);
    }
  }

  private static void decide(List<CompletableFuture<Void>> callers, FolkmootException error) {
    for (CompletableFuture<Void> caller : callers) {
      if (error == null) {
        caller.complete(null);
      } else {
        caller.completeExceptionally(error);
      }
    }
  }

  private static FolkmootException errorFor(Entry entry, String result) {
    return switch (result) {
      case "recorded" -> null;
      case Codes.TOO_FEW_REPLICAS -> OwnedPartition.tooFewReplicas(entry.partition);
      case Codes.NOT_OWNER -> OwnedPartition.notOwner(entry.partition, entry.token);
      default -> new FolkmootException(
          Codes.BAD_REPLY, "a withdrawal has the unknown result \"" + result + "\": upgrade this client").asUnknown();
    };
  }
}

package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/** Has a session's wishes and watches, numbers their changes, and composes each request, under the session's lock. */
final class WishList {
  /** The servers' limits for one request. */
  private static final int VERSIONS_MAX = 256;
  private static final int WISHES_MAX = 4096;
  private static final int WATCHES_MAX = 1024;
  /** Each request lists all holds, so that they exclude each other. This limit leaves room for the other wishes. */
  private static final int HOLDS_MAX = 3000;
  /** The size of a request's versions stays below the usual limit of proxies, unless there is only one. */
  private static final int VERSION_BYTES_MAX = 768 << 10;

  /**
   * The content of one request.
   *
   * @param versions the wishes with the versions after {@code answered}
   * @param newWatches those that no server has accepted yet
   * @param isSmallest whether the request cannot be divided to find the cause of a refusal
   */
  record Batch(ObjectNode body, List<Wish> versions, List<Subscription> newWatches, boolean isSmallest) {}

  private final Session session;
  private final Map<Long, Wish> wishes = new LinkedHashMap<>();
  private final Map<Long, Subscription> watches = new LinkedHashMap<>();
  /** The wishes with the versions after {@code answered}, in that order. */
  private final List<Wish> numbered = new ArrayList<>();
  private final Set<Wish> due = new LinkedHashSet<>();
  private long lastId;
  private long answered;
  private long seen;
  private int holds;
  /** The number of requests that get only one version or new watch, so that a refusal shows its cause. */
  private int singleRequests;
  private boolean isChanged;

  WishList(Session session, long answered) {
    this.session = session;
    this.answered = answered;
  }

  void add(Wish wish) {
    session.checkNotEnded();
    if (wish instanceof HoldWish) {
      if (holds == HOLDS_MAX) {
        String message = "the session holds or awaits " + HOLDS_MAX + " grants: release some, or open another session";
        throw new FolkmootException(Codes.TOO_LARGE, message);
      }
      holds++;
    }
    wish.id = ++lastId;
    wishes.put(wish.id, wish);
    needVersion(wish);
  }

  void add(Subscription watch) {
    session.checkNotEnded();
    // A paused watch is not listed, so the server would refuse only the request in which it returns.
    if (watches.size() == WATCHES_MAX) {
      String message = "the session has " + WATCHES_MAX + " watches: close some, or open another session";
      throw new FolkmootException(Codes.TOO_LARGE, message);
    }
    watch.id = ++lastId;
    watches.put(watch.id, watch);
    wake();
  }

  void remove(Wish wish) {
    if (wishes.remove(wish.id) instanceof HoldWish) {
      holds--;
    }
    due.remove(wish);
  }

  void remove(Subscription watch) {
    watches.remove(watch.id);
  }

  <T extends Wish> List<T> all(Class<T> type) {
    return wishes.values().stream().filter(type::isInstance).map(type::cast).toList();
  }

  void needVersion(Wish wish) {
    if (wishes.containsKey(wish.id) && due.add(wish)) {
      wake();
    }
  }

  /** Records a change that cannot wait for the response to a request that only waits for news. */
  void wake() {
    isChanged = true;
    session.lock.notifyAll();
  }

  boolean isChanged() {
    return isChanged;
  }

  int dueCount() {
    return due.size();
  }

  long answered() {
    return answered;
  }

  boolean isListening() {
    return !watches.isEmpty() || wishes.values().stream().anyMatch(Wish::isListening);
  }

  /** Returns the next request. Without {@code mayNumber}, it has no new version. */
  Batch compose(boolean mayNumber) {
    isChanged = false;
    // If a wish changes while its version is unanswered, the server asks for another one.
    numbered.forEach(due::remove);
    List<Wish> listed = new ArrayList<>(wishes.values());
    listed.removeIf(wish -> wish.version == 0);
    if (mayNumber) {
      numberDueWishes(WISHES_MAX - listed.size());
    }
    boolean isSingle = singleRequests > 0;
    int count = isSingle && !numbered.isEmpty() ? leastCount(listed) : numbered.size();
    List<Wish> versions = List.copyOf(numbered.subList(0, count));
    // A waiting hold could get the grant of a holder that the request omits.
    boolean omitsHolder = numbered.stream().skip(count).anyMatch(Wish::mayHaveGrant);
    listed.removeIf(wish -> wish.version > answered || omitsHolder && wish.isAsking());
    listed.addAll(versions);

    ObjectNode body = Json.object().put("answered", answered);
    if (seen != 0) {
      body.put("seen", seen);
    }
    ArrayNode entries = body.putArray("wishes");
    listed.forEach(wish -> entries.addRawValue(new RawValue(wish.entry())));
    int roomForWatches = isSingle ? 1 - versions.size() : Integer.MAX_VALUE;
    List<Subscription> newWatches = listWatches(body.putArray("watches"), roomForWatches);
    return new Batch(body, versions, newWatches, isSingle || versions.size() + newWatches.size() == 1);
  }

  /**
   * Returns the fewest versions that a request can have. The server compares only the holds that it gets. So while any
   * hold asks for a grant, a hold's step must not go without the later holds that can have the same grant.
   */
  private int leastCount(List<Wish> listed) {
    int count = 1;
    boolean isAnyAsking = Stream.concat(listed.stream(), numbered.stream()).anyMatch(Wish::isAsking);
    if (isAnyAsking && numbered.getFirst() instanceof HoldWish) {
      for (int i = 1; i < numbered.size(); i++) {
        if (numbered.get(i).mayHaveGrant()) {
          count = i + 1;
        }
      }
    }
    return count;
  }

  private void numberDueWishes(int roomForNew) {
    int room = roomForNew;
    int bytes = numbered.stream().mapToInt(Wish::bytes).sum();
    for (Iterator<Wish> next = due.iterator(); next.hasNext() && numbered.size() < VERSIONS_MAX;) {
      Wish wish = next.next();
      bytes += wish.bytes();
      if (bytes > VERSION_BYTES_MAX && !numbered.isEmpty()) {
        return;
      }
      if (wish.version != 0 || room-- > 0) {
        next.remove();
        numbered.add(wish);
        wish.number(answered + numbered.size());
      }
    }
  }

  private List<Subscription> listWatches(ArrayNode entries, int roomForNew) {
    List<Subscription> added = new ArrayList<>();
    for (Subscription watch : watches.values()) {
      if (watch.isPaused() || watch.isNew() && added.size() >= roomForNew) {
        continue;
      }
      entries.add(watch.entry());
      if (watch.isNew()) {
        added.add(watch);
      }
    }
    return added;
  }

  /** Applies a response that was current at a moment, and returns the number of its results. */
  int apply(Batch batch, JsonNode response, Lease lease, Moment current) {
    seen = Math.max(seen, response.path("seen").asLong());
    // The response has no news for a version that its request has omitted, even if an earlier one has had it.
    int count = Math.clamp(response.path("answered").asLong() - answered, 0, batch.versions().size());
    numbered.subList(0, count).clear();
    batch.versions().stream().skip(count).forEach(wish -> wish.isUncertain = true);
    answered += count;
    singleRequests = Math.max(singleRequests - 1, 0);
    int results = 0;
    for (JsonNode entry : response.path("wishes")) {
      Wish wish = wishes.get(entry.path("id").asLong());
      if (wish != null) {
        results += entry.has("status") ? 1 : 0;
        apply(wish, new News(entry, lease));
      }
    }
    for (JsonNode entry : response.path("watches")) {
      Subscription watch = watches.get(entry.path("id").asLong());
      if (watch != null) {
        watch.apply(entry, current);
      }
    }
    return results;
  }

  private void apply(Wish wish, News news) {
    wish.apply(news);
    if (news.json().path("forget").asBoolean()) {
      remove(wish);
    } else if (news.json().path("again").asBoolean()) {
      needVersion(wish);
    }
  }

  /** Prepares the next request after one without a usable response. */
  void recordFailure(Batch batch, Response response) {
    watches.values().forEach(watch -> watch.freshness.lag());
    if (!response.isRefusal()) {
      batch.versions().forEach(wish -> wish.isUncertain = true);
    } else if (batch.isSmallest() || response.isDenial()) {
      batch.versions().forEach(wish -> wish.withdraw(response.error()));
      batch.newWatches().forEach(watch -> watch.fail(response.error()));
    } else {
      singleRequests = batch.versions().size() + batch.newWatches().size();
    }
  }

  void failAll(FolkmootException cause) {
    all(Wish.class).forEach(wish -> wish.fail(cause));
    List.copyOf(watches.values()).forEach(watch -> watch.fail(cause));
    wake();
  }
}

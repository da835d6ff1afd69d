package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Optional;

/** A named election. It has one leader at a time, and the other candidates wait. See also {@link Client#lead}. */
public final class Election {
  /**
   * The leader of an election.
   *
   * @param id the candidate's name
   * @param data the text that it has published
   * @param token higher than those of all earlier leaders
   */
  public record Leader(String id, String data, long token) {}

  private final Recipe recipe;

  Election(Recipe recipe) {
    this.recipe = recipe;
  }

  /** Waits until this candidate leads, as {@link Session#hold} does. The id and the data have at most 16 KiB. */
  public Leadership campaign(String id, String data) throws InterruptedException {
    return campaign(id, data, 0);
  }

  /** Campaigns with a priority. Among the candidates that wait, the one with the highest leads next. */
  public Leadership campaign(String id, String data, int priority) throws InterruptedException {
    Hold hold = Hold.of(recipe.mount(), "acquire", recipe.argument("id", id, "data", data, "priority", priority));
    HoldWish wish = HoldWish.begin(recipe.session(), hold);
    return new Leadership(wish, wish.await(wish.granted, Moment.NEVER), recipe.mount());
  }

  /** Returns the present leader. */
  public Optional<Leader> leader() throws InterruptedException {
    return recipe.session().find(path()).flatMap(node -> parse(node.data(), node.stat().czxid()));
  }

  /** Follows the leaders until the observer is closed or the session ends. */
  public Observer observe() throws InterruptedException {
    return new Observer(Watch.open(recipe.session(), Watched.node(path()).withData().withSnapshot(), true));
  }

  /** Returns the leader's node, whose name the recipe escapes like this. */
  private String path() {
    String name = recipe.name();
    String escaped = "#" + name.replace("%", "%25").replace("~", "%7E").replace('/', '~');
    return recipe.mount() + "/leaders/" + (name.contains("/") ? escaped : name);
  }

  private static Optional<Leader> parse(byte[] data, long token) {
    JsonNode published = Json.parse(data);
    if (!published.hasNonNull("id")) {
      return Optional.empty();
    }
    return Optional.of(new Leader(published.get("id").asText(), published.path("data").asText(""), token));
  }

  /** The sequence of an election's leaders. After a long outage, it continues with the present one. */
  public static final class Observer implements AutoCloseable {
    private final Watch watch;
    private long token;

    private Observer(Watch watch) {
      this.watch = watch;
    }

    /** Returns the present leader at first, and then waits for each change. The result is empty if nobody leads. */
    public Optional<Leader> next() throws InterruptedException {
      return leaderAfter(watch.next());
    }

    private synchronized Optional<Leader> leaderAfter(WatchEvent event) {
      Optional<Leader> leader = Optional.empty();
      // If a leader resigns, the same transaction creates the node of the next one.
      for (Change change : event.changes()) {
        if (change.stat() != null) {
          token = change.stat().czxid();
        } else if (change.kind() != Change.Kind.SET) {
          token = event.zxid();
        }
        leader = change.kind() == Change.Kind.DELETED ? Optional.empty() : parse(change.data(), token);
      }
      return leader;
    }

    @Override
    public void close() {
      watch.close();
    }
  }
}

import io.github.folkmoot.Codes;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Follower;
import io.github.folkmoot.Followers;
import io.github.folkmoot.OwnedPartition;
import io.github.folkmoot.PartitionOwner;
import java.io.IOException;
import java.util.Map;
import java.util.concurrent.CountDownLatch;

/** The commands for an owner of partitions, and for its followers. */
final class OwnerCommands {
  private OwnerCommands() {}

  static Map<String, Object> run(Command c) throws InterruptedException {
    Owning owning = c.stored("of", Owning.class);
    PartitionOwner owner = owning.owner;
    switch (c.op) {
      case "owns" -> {
        return Command.fields("token", owner.partition(partition(c)).map(OwnedPartition::token).orElse(null));
      }
      case "followers", "followers_changed" -> {
        return Command.fields("followers", followers(c, owning.lastAssigned(c)));
      }
      case "admit_copy" -> {
        return Command.fields("follower", describe(owner.admitCopy(partition(c), c.text("ticket"))));
      }
      case "proceed" -> owning.mayProceed.countDown();
      case "record" -> owner.recordKey(c.text("key"), c.number("count"));
      case "decline" -> decline(owner, partition(c), c.text("kind"));
      case "withdraw" -> withdraw(owning.lastAssigned(c), c.text("member"));
      case "replicate" -> owning.lastAssigned(c).replicate(c.millis("patience_ms"), follower -> send(c, follower));
      default -> throw new IllegalArgumentException("unknown command " + c.op);
    }
    return Map.of();
  }

  private static int partition(Command c) {
    return (int) c.number("partition");
  }

  private static void decline(PartitionOwner owner, int partition, String kind) {
    switch (kind) {
      case "failed" -> owner.fail(partition);
      case "give-back" -> owner.giveBack(partition);
      case "unready" -> owner.unready(partition);
      default -> throw new IllegalArgumentException("unknown kind " + kind);
    }
  }

  /** Returns null unless the member owns the partition. */
  private static Map<String, Object> followers(Command c, OwnedPartition partition) throws InterruptedException {
    if (partition == null) {
      return null;
    }
    Followers followers;
    try {
      followers = c.has("known") ? partition.awaitFollowers(c.stored("known", Followers.class)) : partition.followers();
    } catch (FolkmootException error) {
      if (error.is(Codes.NOT_OWNER)) {
        return null;
      }
      throw error;
    }
    c.keep(followers);
    return Command.fields("token", followers.token(), "min_replicas", followers.minReplicas(),
        "enough", followers.areEnough(), "list", followers.list().stream().map(OwnerCommands::describe).toList());
  }

  private static Map<String, Object> describe(Follower follower) {
    return Command.fields("member", follower.member(), "address", follower.address(),
        "incarnation", follower.incarnation(), "copies", follower.isCopying());
  }

  private static void withdraw(OwnedPartition partition, String member) throws InterruptedException {
    var listed = partition.followers().list().stream().filter(follower -> follower.member().equals(member));
    partition.withdraw(listed.findAny().orElseThrow());
  }

  private static void send(Command c, Follower follower) throws IOException, InterruptedException {
    c.emit("send", "member", follower.member());
    if (isListed(c, "hanging", follower)) {
      new CountDownLatch(1).await();
    }
    if (isListed(c, "failing", follower)) {
      throw new IOException("the case has asked for a failure");
    }
  }

  private static boolean isListed(Command c, String list, Follower follower) {
    return c.json.path(list).valueStream().anyMatch(member -> member.asText().equals(follower.member()));
  }
}

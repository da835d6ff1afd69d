import io.github.folkmoot.Member;
import io.github.folkmoot.OwnedPartition;
import io.github.folkmoot.Partition;
import io.github.folkmoot.PartitionHandler;
import io.github.folkmoot.PartitionOwner;
import io.github.folkmoot.Preparation;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;

/** The object of the command `own`: a handler that writes each callback as an event. */
final class Owning implements PartitionHandler {
  final CountDownLatch mayProceed = new CountDownLatch(1);
  volatile PartitionOwner owner;
  private final Command own;
  private final Map<Long, OwnedPartition> assignments = new ConcurrentHashMap<>();
  private final AtomicLong calls = new AtomicLong();

  private Owning(Command own) {
    this.own = own;
  }

  static Owning start(Command own) throws InterruptedException {
    Owning owning = new Owning(own);
    owning.owner = own.stored("of", Member.class).own(owning);
    return owning;
  }

  /** Returns the last assignment of a command's partition, or null. */
  OwnedPartition lastAssigned(Command c) {
    return assignments.get(c.number("partition"));
  }

  @Override
  public void assigned(OwnedPartition partition) throws InterruptedException {
    if (own.flag("busy")) {
      own.session().get("/");
    }
    assignments.put((long) partition.id(), partition);
    own.emit("assigned", "partition", partition.id(), "token", partition.token());
    if (own.has("failures") && calls.incrementAndGet() <= own.number("failures")) {
      throw new IllegalStateException("the case has asked for a failure");
    }
    if (own.flag("busy")) {
      waitIfSlow(partition);
    }
  }

  @Override
  public void revoked(OwnedPartition partition) throws InterruptedException {
    own.emit("revoked", "partition", partition.id());
    waitIfSlow(partition);
  }

  @Override
  public void lost(OwnedPartition partition) throws InterruptedException {
    own.emit("lost", "partition", partition.id());
    waitIfSlow(partition);
  }

  private void waitIfSlow(OwnedPartition partition) throws InterruptedException {
    if (own.flag("slow") && (!own.has("only") || own.number("only") == partition.id())) {
      mayProceed.await();
    }
  }

  @Override
  public void started(List<Partition> replicas) {
    own.emit("started", "partitions", replicas.stream().map(Partition::id).toList());
  }

  @Override
  public void prepare(Partition partition, Preparation preparation) throws InterruptedException {
    Optional<Preparation.Source> source = preparation.source();
    own.emit("prepare", "partition", partition.id(), "data", preparation.data().name().toLowerCase(Locale.ROOT),
        "source", source.map(Owning::describe).orElse(null),
        "ticket", source.map(Preparation.Source::ticket).orElse(null));
    if (own.flag("slow_prepare")) {
      mayProceed.await();
    }
  }

  private static Map<String, Object> describe(Preparation.Source source) {
    return Command.fields("member", source.member(), "address", source.address(), "token", source.token());
  }

  @Override
  public void follow(Partition partition) {
    own.emit("follow", "partition", partition.id());
  }

  @Override
  public void dropped(Partition partition) {
    own.emit("dropped", "partition", partition.id());
  }

  @Override
  public void split(Partition partition, List<Partition> parts) {
    own.emit("split", "partition", partition.id(), "parts", parts.stream().map(Partition::id).sorted().toList());
  }

  @Override
  public void merged(Partition partition, Partition whole) {
    own.emit("merged", "partition", partition.id(), "whole", whole.id());
  }
}

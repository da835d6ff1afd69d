import awkward.AwkwardClient;
import awkward.AwkwardClient.PutArguments;
import awkward.AwkwardClient.PutArgumentsItemsItem;
import awkward.AwkwardClient.PutArgumentsItemsItemKind;
import awkward.AwkwardClient.PutArgumentsItemsItemValueUnion;
import awkward.AwkwardClient.TakeArguments;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.NullNode;
import io.github.folkmoot.Client;
import io.github.folkmoot.Config;
import io.github.folkmoot.FolkmootException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import lock.LockClient;

/** Runs the example's caller if there are arguments. Otherwise checks the awkward client. */
final class Main {
  private Main() {}

  public static void main(String[] command) throws IOException, InterruptedException {
    if (command.length > 0) {
      Caller.main(command);
      return;
    }
    try (Client client = Client.connect(Config.fromEnvironment())) {
      sendAndReceive(new AwkwardClient(client.session(), "/queues"));
      releaseAfterBadReply(client);
    }
  }

  private static void sendAndReceive(AwkwardClient queues) throws InterruptedException {
    var map = Map.of("some", Optional.of(1L), "none", Optional.<Long>empty());
    var inner = new PutArgumentsItemsItem("inner", PutArgumentsItemsItemKind.A_B_, Optional.of("text"), 1, 2)
        .withValue(new PutArgumentsItemsItemValueUnion.OfObject(map));
    var kind = PutArgumentsItemsItemKind.U0022;
    var item = new PutArgumentsItemsItem("outer", kind, Optional.empty(), Long.MIN_VALUE, -1)
        .withX1(NullNode.getInstance())
        .withProto((1L << 53) + 1)
        .withAB(3)
        .withAB_(0.5)
        .withHashCode_(true)
        .withValue(new PutArgumentsItemsItemValueUnion.OfList(List.of(inner)));
    queues.put(new PutArguments(List.of(item), "back"));
    queues.put(new PutArguments(List.of(item), "sent"));

    // The types of a reply have other names, but the same fields.
    var received = queues.take(new TakeArguments("back")).deliveries().get(0).item();
    expect(item.toString(), received.toString().replace("TakeReplyDeliveriesItem", "PutArgumentsItems"));
  }

  private static void releaseAfterBadReply(Client client) throws IOException, InterruptedException {
    try {
      new AwkwardClient(client.session(), "/locks").acquire(new ObjectMapper().readTree("{\"name\": \"a\"}"));
      throw new AssertionError("the reply of a lock has no period");
    } catch (FolkmootException error) {
      expect("bad-reply", error.code());
      expect(true, error.getMessage().contains("period: expected an integer, but found nothing"));
    }
    try (Client rival = Client.connect(Config.fromEnvironment())) {
      var name = new LockClient.AcquireArguments("a");
      try (var held = new LockClient(rival.session(), "/locks").tryAcquire(name, Duration.ZERO).orElseThrow()) {
        expect(held.grant().token(), held.reply().token());
        expect(Optional.empty(), new LockClient(client.session(), "/locks").tryAcquire(name, Duration.ZERO));
      }
    }
  }

  private static void expect(Object expected, Object found) {
    if (!expected.equals(found)) {
      throw new AssertionError("expected " + expected + ", but found " + found);
    }
  }
}

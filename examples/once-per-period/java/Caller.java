import io.github.folkmoot.Client;
import io.github.folkmoot.Config;
import java.io.IOException;
import onceperperiod.OncePerPeriodClient;
import onceperperiod.OncePerPeriodClient.AcquireArguments;
import onceperperiod.OncePerPeriodClient.Outcome;
import onceperperiod.OncePerPeriodClient.StatusArguments;

/** Runs a command as the job {@code backup}. The README shows how to generate the class OncePerPeriodClient. */
final class Caller {
  private Caller() {}

  public static void main(String[] command) throws IOException, InterruptedException {
    if (command.length == 0) {
      System.err.println("usage: Caller COMMAND...");
      System.exit(2);
    }
    try (Client client = Client.connect(Config.fromEnvironment())) {
      var jobs = new OncePerPeriodClient(client.session(), "/once");
      try (var run = jobs.acquire(new AcquireArguments("backup"))) {
        System.out.println("period " + run.reply().period() + ", attempt " + run.reply().attempt());
        Process job = new ProcessBuilder(command).inheritIO().start();
        run.grant().onStop(job::destroyForcibly);
        run.release(new Outcome(job.waitFor() == 0));
      }

      var status = jobs.status(new StatusArguments("backup"));
      if (status.isPresent() && status.get().done()) {
        System.out.println("done");
      }
    }
  }
}

package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Gatherers;

/** The threads that send a member's finished tasks, declines and loads. One that is refused holds back no other. */
final class Reports {
  // The servers' limits.
  static final int PARTITIONS_PER_REQUEST = 4096;
  private static final int DECLINES_PER_REQUEST = 256;
  /** The pause before a finished task is reported again, if the cluster still lists it. */
  private static final Duration REPEAT_AFTER = Duration.ofSeconds(2);

  private interface Step {
    void run() throws InterruptedException;
  }

  private final Replicas replicas;
  private final Session session;
  private final Semaphore reportSignal = new Semaphore(0);
  private final Semaphore declineSignal = new Semaphore(0);

  Reports(Replicas replicas) {
    this.replicas = replicas;
    this.session = replicas.session;
  }

  void start() {
    repeat("report the finished tasks", reportSignal, this::sendFinishedTasks);
    repeat("decline the partitions", declineSignal, this::sendDeclines);
    repeat("report the loads", new Semaphore(0), replicas.meter::sendIfDue);
  }

  void reportSoon() {
    reportSignal.release();
  }

  void declineSoon() {
    declineSignal.release();
  }

  /** Runs a step after each signal, and once a second, until the member stops. */
  private void repeat(String purpose, Semaphore signal, Step step) {
    session.client.threads.execute(() -> {
      try (var _ = Interruption.at(replicas.stopped)) {
        while (replicas.isActive()) {
          signal.tryAcquire(1, TimeUnit.SECONDS);
          signal.drainPermits();
          attempt(purpose, step);
        }
      } catch (InterruptedException _) {
        // The leave or the end of the session releases all partitions.
      }
    });
  }

  private void attempt(String purpose, Step step) throws InterruptedException {
    try {
      step.run();
    } catch (FolkmootException error) {
      if (replicas.isActive() && !session.ended.isDone()) {
        Client.LOG.warn("cannot {} of {}: {}", purpose, replicas.member, error.getMessage());
      }
    }
  }

  private void sendFinishedTasks() throws InterruptedException {
    List<JsonNode> released = new ArrayList<>();
    List<JsonNode> ready = new ArrayList<>();
    Moment repetition = Moment.after(REPEAT_AFTER);
    synchronized (session.lock) {
      for (Replica replica : replicas.all()) {
        if (replica.takeReport(repetition)) {
          Replica.Task task = replica.task();
          var report = Json.object("partition", replica.partition.id(), "move", task.move());
          if (task.is("release")) {
            released.add(report.put("token", task.token()));
          } else {
            ready.add(report);
          }
        }
      }
    }
    for (List<JsonNode> some : chunks(released, PARTITIONS_PER_REQUEST)) {
      replicas.member.post("report", Json.object("released", some));
    }
    for (List<JsonNode> some : chunks(ready, PARTITIONS_PER_REQUEST)) {
      replicas.member.post("report", Json.object("ready", some));
    }
  }

  private void sendDeclines() throws InterruptedException {
    List<JsonNode> due = new ArrayList<>();
    synchronized (session.lock) {
      for (Replica replica : replicas.all()) {
        for (String kind : replica.declines.takeDue(replica)) {
          long token = kind.equals("failed") ? replica.task().token() : 0;
          due.add(Json.object("partition", replica.partition.id(), "kind", kind, "token", token == 0 ? null : token));
        }
      }
    }
    try {
      for (List<JsonNode> some : chunks(due, DECLINES_PER_REQUEST)) {
        replicas.member.post("decline", Json.object("declines", some));
      }
    } catch (FolkmootException error) {
      synchronized (session.lock) {
        replicas.all().forEach(replica -> replica.declines.noticeFailedRequest());
      }
      throw error;
    }
  }

  static <T> List<List<T>> chunks(List<T> all, int size) {
    return all.stream().gather(Gatherers.windowFixed(size)).toList();
  }
}

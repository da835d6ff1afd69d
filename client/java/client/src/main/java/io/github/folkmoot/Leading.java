package io.github.folkmoot;

import java.util.concurrent.CompletableFuture;

/** One term of {@link Client#lead}: the campaign, the work and the resignation. */
final class Leading implements Service.Attempt {
  private static final FolkmootException SHUT_DOWN =
      FolkmootException.constant(Codes.RELEASED, "the service shuts down");

  private final Campaign campaign;
  private final Work<Leadership, ?> work;
  private final Overruns overruns;

  Leading(Client client, Campaign campaign, Work<Leadership, ?> work) {
    this.campaign = campaign;
    this.work = work;
    overruns = new Overruns(client, "the leader of the election " + campaign.name());
  }

  @Override
  public Service.Verdict make(Service service, Session session) {
    CompletableFuture<Leadership> won = new CompletableFuture<>();
    Election election = session.election(campaign.mount(), campaign.name());
    Exception error = Service.perform(
        it -> won.complete(it.campaign(campaign.id(), campaign.data(), campaign.priority())),
        election, service.shutdown.begun);
    if (error != null) {
      return service.judge(session, error);
    }
    Leadership leadership = won.join();
    error = lead(service, leadership);

    FolkmootException stop = leadership.tenure.stopCause();
    if (stop == Closing.CLOSED) {
      // The program has closed the session, which is no loss.
      return service.judge(session, error == null ? stop : error);
    }
    if (stop != SHUT_DOWN && stop != HoldWish.RELEASED) {
      return service.afterLoss(stop, error);
    }
    Service.Verdict verdict = service.judge(session, error);
    if (verdict.repeats() || service.shutdown.begun.isDone()) {
      return verdict;
    }
    // A refused write can show the work a loss before any news does. The release is then refused too.
    FolkmootException refusal = awaitResignation(leadership.wish);
    return refusal != null && refusal.is(Codes.NOT_HOLDER) ? service.afterLoss(refusal, error) : verdict;
  }

  /** Calls the work, and begins the release. */
  private Exception lead(Service service, Leadership leadership) {
    Tenure tenure = leadership.tenure;
    CompletableFuture<Void> done = new CompletableFuture<>();
    CompletableFuture<Void> stop = new CompletableFuture<>();
    Thread worker = Thread.currentThread();
    // Work can continue after its own resignation, and a shutdown must still stop it then.
    tenure.stopped.thenAccept(cause -> {
      if (cause != HoldWish.RELEASED || Thread.currentThread() != worker) {
        stop.complete(null);
      }
    });
    Waits.whenAny(done, () -> {
      tenure.stop(SHUT_DOWN);
      stop.complete(null);
    }, service.shutdown.begun);
    overruns.watch(tenure.stopped, tenure.ended, done,
        () -> tenure.endCause() == HoldWish.RELEASED || leadership.session().isClosedByProgram());
    try {
      return tenure.isSafe() ? Service.perform(work, leadership, stop) : null;
    } finally {
      done.complete(null);
      leadership.beginRelease(null);
      Thread.interrupted();
    }
  }

  private static FolkmootException awaitResignation(HoldWish wish) {
    wish.session.shutdown.awaitStep(wish.ended, wish.session.lease().expiry());
    return wish.ended.handle((_, error) -> Cures.find(error, FolkmootException.class)).getNow(null);
  }
}

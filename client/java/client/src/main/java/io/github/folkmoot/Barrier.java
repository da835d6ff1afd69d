package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/** A named double barrier: its participants enter together, and leave together. */
public final class Barrier {
  private final Recipe recipe;

  Barrier(Recipe recipe) {
    this.recipe = recipe;
  }

  /** Waits until at least so many participants are at the barrier. After an interruption, this one no longer counts. */
  public Participant enter(int participants) throws InterruptedException {
    Hold hold = Hold.of(recipe.mount(), "enter", recipe.argument("participants", participants))
        .releaseBy("leave").releaseWith(Json.object("wait_ms", 0));
    HoldWish wish = HoldWish.begin(recipe.session(), hold);
    return new Participant(wish, wish.await(wish.granted, Moment.NEVER), recipe.mount());
  }

  /** A place inside a barrier. Closing it leaves without waiting for the others. */
  public static final class Participant extends Grant {
    private final String mount;

    private Participant(HoldWish wish, JsonNode reply, String mount) {
      super(wish, reply);
      this.mount = mount;
    }

    /** Leaves the barrier, and waits until all others have left. An interruption ends only that wait. */
    public void leave() throws InterruptedException {
      // The server never cancels a release that waits, so this one is a call.
      JsonNode receipt = Json.object("token", token(), "guard", reply().get("guard"));
      WriteWish leaving = new WriteWish(session(), Request.call(mount, "leave", receipt));
      synchronized (session().lock) {
        leaving.start();
        leaving.owe();
        wish.disown();
        beginRelease(null);
      }
      leaving.awaitReply();
    }
  }
}

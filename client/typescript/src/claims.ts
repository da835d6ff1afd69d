import { Deferred } from './async.js';
import type { Guard } from './lease.js';
import type { Wish } from './wishes.js';

/** The holds that have got one grant, until the server is done with each. */
class Claim {
  readonly holders = new Set<Wish>();
  /** The holds that must not use the grant. Each releases it too, because a recipe can count. */
  readonly repeaters = new Set<Wish>();
  readonly vacated = new Deferred();

  get isVacant(): boolean {
    return this.holders.size + this.repeaters.size === 0;
  }
}

/**
 * Gives each grant of a session to one hold, although a lock gives a session its own grant again.
 *
 * The server lets a second hold wait only if its request has room for the holder too. But it never
 * releases a grant before the client has seen that hold's reply, so this check is always in time.
 */
export class Claims {
  readonly #claims = new Map<string, Claim>();

  /**
   * Records a hold's grant, and returns undefined if the hold may use it. Otherwise it gives the
   * hold up after the holder's release, and returns a promise of the time to ask again.
   */
  add({ path, token }: Guard, wish: Wish, isNested: boolean): Promise<void> | undefined {
    const key = `${token} ${path}`;
    const claim = this.#claims.getOrInsertComputed(key, () => new Claim());
    const isRepeat = !isNested && !claim.isVacant;
    const peers = isRepeat ? claim.repeaters : claim.holders;
    peers.add(wish);
    wish.isParked = isRepeat;
    // The rest of the same response can still have a reply from before the release.
    wish.onForgotten = () =>
      queueMicrotask(() => {
        peers.delete(wish);
        this.#advance(key, claim);
      });
    this.#advance(key, claim);
    return isRepeat ? claim.vacated.promise : undefined;
  }

  #advance(key: string, claim: Claim): void {
    if (claim.isVacant) {
      this.#claims.delete(key);
      claim.vacated.resolve();
    } else if (claim.holders.size === 0) {
      for (const wish of claim.repeaters) wish.giveUpParked();
    }
  }
}

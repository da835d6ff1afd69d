// The content of requests, when they have no room for all wishes.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { ignore } from '../src/async.js';
import { WishList, type Batch } from '../src/wishes.js';

const LARGE = 'x'.repeat(1000);

function exchange(list: WishList): Batch {
  const batch = list.compose(true);
  list.answer(batch, batch.answered + batch.versions.length);
  return batch;
}

function hold(list: WishList) {
  const wish = list.add('hold', { mount: '/locks', argument: { name: 'a' } }, ignore);
  wish.rivalry = '/locks a';
  return wish;
}

test('a request with a new or waiting hold has the holder of its lock, however full it is', () => {
  const list = new WishList(0, ignore);
  for (let count = 0; count < 1000; count++) list.add('write', { body: LARGE }, ignore);
  const holder = hold(list);
  while (!holder.isSent) exchange(list);
  holder.isAsking = false;
  const waiter = hold(list);

  let requestsWithWaiter = 0;
  for (let count = 0; count < 20; count++) {
    // The holder's versions can be unanswered too.
    if (count % 3 === 2) list.needVersion(holder);
    list.add('write', { body: LARGE }, ignore);
    const batch = list.compose(true);
    if (count % 3 !== 2) list.answer(batch, batch.answered + batch.versions.length);
    const listed = [...batch.versions, ...batch.others];
    assert.ok(batch.isPartial);
    assert.equal(new Set(listed).size, listed.length);
    if (!listed.includes(waiter)) continue;
    requestsWithWaiter++;
    assert.ok(listed.includes(holder), `request ${count} lacks the holder`);
  }
  assert.ok(requestsWithWaiter > 5);
});

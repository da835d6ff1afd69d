// Named mutexes with a fair queue. Copy this into a project of `folkmoot plugin new`.

import * as tree from 'folkmoot:plugin/tree@0.1.0';

import { FairQueue, checkName, decode, encode, rejection } from './fair-queue.js';

/** @type {(name: string, session: bigint) => object | undefined} */
function grant(name, session) {
  const guard = `holders/${name}`;
  if (tree.statOf(guard)) {
    return undefined;
  }
  if (!tree.statOf('holders')) {
    tree.create('holders', encode(''));
  }
  return { token: Number(tree.createEphemeral(guard, encode(''), session)), guard };
}

export const guest = {
  describe() {
    return JSON.stringify({
      name: 'mutex',
      version: '0.1.0',
      state_version: 1,
      operations: [{ name: 'acquire', may_wait: true }, { name: 'release' }],
    });
  },

  configure() {},

  /** @type {typeof import('folkmoot:plugin/guest@0.1.0').invoke} */
  invoke(context, operation, payload) {
    const queue = new FairQueue(context, grant);
    const { name, wait_ms: waitMs } = JSON.parse(decode(payload));
    checkName(name);
    if (operation === 'acquire') {
      return queue.enter(name, null, waitMs);
    }
    if (operation !== 'release') {
      throw rejection('unknown-operation', `unknown operation ${operation}`);
    }
    if (tree.statOf(`holders/${name}`)?.owner !== context.session) {
      throw rejection('not-holder', 'this session does not hold the mutex');
    }
    tree.delete(`holders/${name}`, undefined);
    queue.settle(name);
    return { tag: 'reply', val: encode('{}') };
  },

  /** @type {typeof import('folkmoot:plugin/guest@0.1.0').onEvent} */
  onEvent(context, event) {
    new FairQueue(context, grant).onEvent(event);
  },

  migrate() {},
};

// A gate on the queue of a raw project: `open` admits all who wait in `pass`, which are more than one
// call can serve.

import * as tree from 'folkmoot:plugin/tree@0.1.0';

import { FairQueue, decode, encode } from './fair-queue.js';

const grant = (name, session, request) => (tree.statOf('open') ? request : undefined);

export const guest = {
  describe() {
    const operations = [{ name: 'pass', may_wait: true }, { name: 'open' }];
    return JSON.stringify({ name: 'gate', version: '0.1.0', state_version: 1, operations });
  },

  configure() {},

  invoke(context, operation, payload) {
    const queue = new FairQueue(context, grant);
    if (operation === 'pass') {
      return queue.enter('gate', JSON.parse(decode(payload)));
    }
    tree.create('open', encode(''));
    queue.settle('gate');
    return { tag: 'reply', val: encode('{}') };
  },

  onEvent(context, event) {
    new FairQueue(context, grant).onEvent(event);
  },

  migrate() {},
};

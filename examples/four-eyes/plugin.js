// The recipe of `src/lib.rs`, in JavaScript. Copy it into a project of `folkmoot plugin new`.

import { hasRole, identity } from 'folkmoot:access/callers@0.1.0';
import * as tree from 'folkmoot:plugin/tree@0.1.0';

const PROPOSER = 'proposer';

export const guest = {
  describe() {
    return JSON.stringify({
      name: 'four-eyes',
      version: '0.1.0',
      state_version: 1,
      operations: [{ name: 'propose' }, { name: 'approve' }],
    });
  },

  configure(configuration) {},

  invoke(context, operation, payload) {
    const caller = identity(context.session);
    const proposer = tree.statOf(PROPOSER) ? decode(tree.get(PROPOSER).data) : null;
    if (operation === 'propose') {
      if (proposer) {
        throw rejection('pending', 'another proposal waits for its approval');
      }
      tree.create(PROPOSER, encode(caller));
      return { tag: 'reply', val: encode(JSON.stringify(caller)) };
    }
    if (operation !== 'approve') {
      throw rejection('unknown-operation', `unknown operation ${operation}`);
    }
    if (!hasRole(context.session, 'approver')) {
      throw rejection('no-approver', `${caller} needs the role approver`);
    }
    if (!proposer || proposer === caller) {
      throw rejection('no-proposal', 'nobody else has made a proposal');
    }
    tree.delete(PROPOSER, null);
    return { tag: 'reply', val: encode(JSON.stringify(proposer)) };
  },

  onEvent(context, event) {},

  migrate(context, fromStateVersion) {},
};

function rejection(code, message) {
  return { code, message, details: [] };
}

function decode(bytes) {
  return decodeURIComponent(escape(String.fromCharCode(...bytes)));
}

function encode(text) {
  return Uint8Array.from(unescape(encodeURIComponent(text)), (char) => char.charCodeAt(0));
}

// A stock of items. `add` puts items in, and `take` takes them out, if there are enough.

import { write as log } from 'folkmoot:plugin/log@0.1.0';
import { create, get, set, statOf } from 'folkmoot:plugin/tree@0.1.0';

// The node below the mount that holds the number of items. Clients can read and watch it.
const STOCK = 'stock';

// The JSON Schemas of the replies and the arguments, for `plugin test` and `plugin bindings`.
const COUNT = { type: 'integer', minimum: 0 };
const ITEMS = {
  type: 'object',
  properties: { amount: COUNT },
  required: ['amount'],
  additionalProperties: false,
};

// The recipe. It keeps its state in the tree, never in variables.
export const guest = {
  describe() {
    const schemas = { arguments: ITEMS, reply: COUNT };
    return JSON.stringify({
      name: 'my-plugin',
      version: '0.1.0',
      state_version: 1,
      operations: [
        { name: 'add', summary: 'Adds `amount`, and replies with the new stock.', ...schemas },
        { name: 'take', summary: 'Takes `amount`, and replies with the new stock.', ...schemas },
      ],
    });
  },

  configure(configuration) {
    withTraceback(() => {
      if (configuration.length > 0) {
        throw rejection('bad-configuration', 'this plugin has no configuration');
      }
    });
  },

  invoke(context, operation, payload) {
    return withTraceback(() => {
      const reply = execute(operation, JSON.parse(decode(payload)));
      return { tag: 'reply', val: encode(JSON.stringify(reply)) };
    });
  },

  onEvent(context, event) {
    withTraceback(() => {});
  },

  migrate(context, fromStateVersion) {
    withTraceback(() => {});
  },
};

function execute(operation, { amount }) {
  if (!Number.isSafeInteger(amount) || amount < 0) {
    throw rejection('bad-arguments', 'the argument amount must be a non-negative integer');
  }
  let stock = read(STOCK);
  if (operation === 'add') {
    stock += amount;
  } else if (operation === 'take') {
    if (amount > stock) {
      throw rejection('too-few', `${amount} are wanted, but the stock is ${stock}`);
    }
    stock -= amount;
  } else {
    throw rejection('unknown-operation', `unknown operation ${operation}`);
  }
  write(STOCK, stock);
  return stock;
}

// Creates a rejection to throw. The caller gets it, and nothing that the call has written remains.
function rejection(code, message) {
  return { code, message, details: [] };
}

// Calls a function, turns its exceptions into rejections, and logs them for `folkmoot plugin logs`.
function withTraceback(call) {
  try {
    return call();
  } catch (error) {
    if (!(error instanceof Error)) {
      throw error;
    }
    const text = `${error}\n${error.stack}`;
    log(text);
    throw rejection('exception', text);
  }
}

// Returns the number in a node, or 0 if the node does not exist.
function read(path) {
  return statOf(path) ? Number(decode(get(path).data)) : 0;
}

function write(path, number) {
  const data = encode(String(number));
  if (statOf(path)) {
    set(path, data, null);
  } else {
    create(path, data);
  }
}

// These functions convert between text and its bytes in UTF-8. There is no `TextDecoder`.
function decode(bytes) {
  return decodeURIComponent(escape(String.fromCharCode(...bytes)));
}

function encode(text) {
  return Uint8Array.from(unescape(encodeURIComponent(text)), (char) => char.charCodeAt(0));
}

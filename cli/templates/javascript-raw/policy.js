// Tables and errors of policies. Nothing here needs to be changed.

import { write as log } from 'folkmoot:plugin/log@0.1.0';

// The number that stands for no row, in a column with rows of another table.
export const NONE = 0xffffffff;

// Columns that need all of their 64 bits, and are therefore of the type BigInt.
const EXACT = ['id', 'key', 'touch', 'server', 'seed', 'first', 'last', 'hash'];

// Returns the rows of each table. A row is an object with its cells by the name of the column.
export function read(tables) {
  const result = {};
  for (const { name, rows, columns } of tables) {
    result[name] = Array.from({ length: rows }, () => ({}));
    for (const { name: column, data } of columns.filter(({ data }) => data.tag !== 'other')) {
      // The cells of u32s arrive with a sign, so that NONE would be -1.
      const exact = data.tag === 'u32s' ? (cell) => cell >>> 0 : (cell) => cell;
      const convert = data.tag === 'u64s' && !EXACT.includes(column) ? Number : exact;
      result[name].forEach((row, index) => {
        row[column] = convert(data.val[index]);
      });
    }
  }
  return result;
}

// Creates a table from its rows. `types` has the type of each column: u32s, u64s, f64s or strings.
export function write(name, types, rows) {
  const columns = Object.entries(types).map(([column, tag]) => {
    const cells = rows.map((row) => (tag === 'u64s' ? BigInt(row[column]) : row[column]));
    return { name: column, data: { tag, val: cells } };
  });
  return { name, rows: rows.length, columns };
}

// Creates a rejection to throw. Operators see it.
export function rejection(code, message) {
  return { code, message, details: [] };
}

// Calls a function, turns its exceptions into rejections, and writes them to the server's log. The
// kernel continues without the policy. So the log may be the only place where you see them.
export function withTraceback(call) {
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

// Parses the configuration of a policy: JSON with some of the default settings, or nothing.
export function configuration(bytes, defaults) {
  const text = decodeURIComponent(escape(String.fromCharCode(...bytes)));
  const settings = JSON.parse(text || '{}');
  const unknown = Object.keys(settings).filter((name) => !(name in defaults));
  if (unknown.length > 0) {
    throw rejection('bad-configuration', `unknown settings: ${unknown.join(', ')}`);
  }
  return { ...defaults, ...settings };
}

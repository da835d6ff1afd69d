// JSON with exact integers. After an import from ZooKeeper, tokens and session ids can exceed 2^53.

/** A string or a number in JSON. */
const TOKEN = /"(?:[^"\\]+|\\.)*"|-?\d[\d.eE+-]*/g;
/** The only key of an object that stands for a large integer during a parse. */
const DIGITS = 'folkmoot:digits';

/** Returns a value as JSON. Unlike `JSON.stringify`, it writes a `bigint` as a number. */
export function toJson(value: unknown): string {
  if (typeof value === 'bigint') {
    return String(value);
  }
  try {
    return JSON.stringify(value) ?? 'null';
  } catch (error) {
    if (!(error instanceof TypeError)) {
      throw error;
    }
  }
  // Only the parts that contain a `bigint` take this slower way.
  if (Array.isArray(value)) {
    return `[${value.map(toJson).join(',')}]`;
  }
  let fields = '';
  for (const [name, field] of Object.entries(value as object)) {
    if (field !== undefined) {
      fields += `,${JSON.stringify(name)}:${toJson(field)}`;
    }
  }
  return `{${fields.slice(1)}}`;
}

/** Parses valid JSON, and returns integers from 2^53 on as `bigint`. It is slower than `JSON.parse`. */
export function parseExactly(json: string): unknown {
  const marked = json.replace(TOKEN, (token) =>
    /^\d{16,20}$/.test(token) && !Number.isSafeInteger(Number(token))
      ? `{"${DIGITS}":"${token}"}`
      : token,
  );
  return JSON.parse(marked, (_, value) => {
    const digits: unknown = value?.[DIGITS];
    return typeof digits === 'string' && /^\d+$/.test(digits) ? BigInt(digits) : value;
  });
}

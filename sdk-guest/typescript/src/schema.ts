// Schemas: one definition gives a value its type, its validation and its JSON Schema.

import { parseExactly, toJson } from './json.ts';
import { Rejection } from './rejection.ts';

/** A JSON Schema. */
export type JsonSchema = Readonly<Record<string, unknown>>;

/** The schemas of an object's fields, by their names. */
export type Fields = Readonly<Record<string, Schema<unknown, unknown>>>;

/** The fields of an object that has none. */
export type NoFields = Record<never, never>;

/** The type of the values that a schema returns. */
export type Infer<S> = S extends Schema<infer T, unknown> ? T : never;

/** The type of the values that a schema accepts, in which fields with a default can be missing. */
export type Input<S> = S extends Schema<unknown, infer T> ? T : never;

type Flat<T> = { [K in keyof T]: T[K] };
type WithOptional<T> = Flat<
  { [K in keyof T as undefined extends T[K] ? never : K]: T[K] } & {
    [K in keyof T as undefined extends T[K] ? K : never]?: T[K];
  }
>;

/** The type of an object with these fields, after validation. */
export type Parsed<F> = WithOptional<{ -readonly [K in keyof F]: Infer<F[K]> }>;

/** The type of an object with these fields, as a caller writes it. */
export type Written<F> = WithOptional<{ -readonly [K in keyof F]: Input<F[K]> }>;

/** A value does not match its schema. This is no `Error`, whose stack would cost fuel. */
export class Mismatch {
  readonly path: (string | number)[] = [];
  readonly problem: string;

  constructor(problem: string) {
    this.problem = problem;
  }

  toString(): string {
    return `${this.path.join('.') || 'the value'} ${this.problem}`;
  }
}

/** `JSON.parse` has rounded an integer that must be exact. */
const ROUNDED = Symbol('rounded');
const U64_MAX = 2n ** 64n - 1n;

/** The definition of a JSON value. The functions of `s` create it. */
export class Schema<T, I = T> {
  /** Exists only for the type checker. */
  declare readonly input: I;
  readonly json: JsonSchema;
  /** Converts the result of `JSON.parse`, or throws a `Mismatch`. A missing field is undefined. */
  readonly convert: (value: unknown) => T;
  readonly isRequired: boolean;

  constructor(json: JsonSchema, convert: (value: unknown) => T, isRequired = true) {
    this.json = json;
    this.convert = convert;
    this.isRequired = isRequired;
  }

  /** Also accepts a missing value and null, and returns undefined for both. */
  optional(): Schema<T | undefined, I | null | undefined> {
    const { convert } = this;
    const orUndefined = (value: unknown) =>
      value === undefined || value === null ? undefined : convert(value);
    return new Schema(orNull(this.json), orUndefined, false);
  }

  /** Also accepts null. */
  nullable(): Schema<T | null, I | null> {
    const { convert } = this;
    const convertOrNull = (value: unknown) => (value === null ? null : convert(value));
    return new Schema(orNull(this.json), convertOrNull, this.isRequired);
  }

  /** Returns `fallback` for a missing value. */
  default(fallback: T): Schema<T, I | undefined> {
    const { convert } = this;
    const json = toJson(fallback);
    // Each call gets an object of its own, because the next one must not see its changes.
    const fresh = () => (typeof fallback === 'object' ? this.parse(json) : fallback);
    const orFallback = (value: unknown) => (value === undefined ? fresh() : convert(value));
    return new Schema({ ...this.json, default: fallback }, orFallback, false);
  }

  /** Adds a sentence for the readers of the JSON Schema. */
  describe(description: string): Schema<T, I> {
    return new Schema({ ...this.json, description }, this.convert, this.isRequired);
  }

  /**
   * Parses and validates JSON. An undefined text stands for bytes that are not UTF-8.
   * @throws A rejection with this code, whose message begins with `subject`.
   */
  parse(json: string | undefined, code = 'bad-value', subject = 'invalid JSON'): T {
    if (json === undefined) {
      throw new Rejection(code, `${subject}: the bytes are not UTF-8`);
    }
    try {
      return this.#convertExactly(json);
    } catch (error) {
      if (error instanceof Mismatch) {
        throw new Rejection(code, `${subject}: ${error}`);
      }
      if (error instanceof SyntaxError) {
        throw new Rejection(code, `${subject}: the text is not JSON (${error.message})`);
      }
      throw error;
    }
  }

  #convertExactly(json: string): T {
    try {
      return this.convert(JSON.parse(json));
    } catch (error) {
      if (error !== ROUNDED) {
        throw error;
      }
    }
    try {
      return this.convert(parseExactly(json));
    } catch (error) {
      throw error === ROUNDED ? new Mismatch('has an integer that is too large') : error;
    }
  }
}

function orNull(json: JsonSchema): JsonSchema {
  if (typeof json.type !== 'string') {
    return json;
  }
  const values = Array.isArray(json.enum) ? [...json.enum, null] : undefined;
  return { ...json, type: [json.type, 'null'], enum: values };
}

function mismatch(value: unknown, expected: string): Mismatch {
  return new Mismatch(value === undefined ? 'is missing' : `must be ${expected}`);
}

/** Adds the place of a part to its mismatch. */
function at(place: string | number, error: unknown): unknown {
  if (error instanceof Mismatch) {
    error.path.unshift(place);
  }
  return error;
}

function asObject(value: unknown): Record<string, unknown> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw mismatch(value, 'an object');
  }
  return value as Record<string, unknown>;
}

/** The least and the greatest number, length or count that a schema accepts. */
export interface Bounds {
  min?: number;
  max?: number;
}

function checkBounds(number: number, { min, max }: Bounds, verb: string, unit = ''): void {
  if (min !== undefined && number < min) {
    throw new Mismatch(`must ${verb} at least ${min}${unit}`);
  }
  if (max !== undefined && number > max) {
    throw new Mismatch(`must ${verb} at most ${max}${unit}`);
  }
}

/** The functions that create schemas. */
export const s = {
  boolean(): Schema<boolean> {
    return new Schema({ type: 'boolean' }, (value) => {
      if (typeof value !== 'boolean') {
        throw mismatch(value, 'true or false');
      }
      return value;
    });
  },

  number(bounds: Bounds = {}): Schema<number> {
    return new Schema({ type: 'number', minimum: bounds.min, maximum: bounds.max }, (value) => {
      const number = typeof value === 'bigint' ? Number(value) : value;
      if (typeof number !== 'number' || !Number.isFinite(number)) {
        throw mismatch(value, 'a number');
      }
      checkBounds(number, bounds, 'be');
      return number;
    });
  },

  /** An integer below 2^53. */
  integer(bounds: Bounds = {}): Schema<number> {
    return new Schema({ type: 'integer', minimum: bounds.min, maximum: bounds.max }, (value) => {
      if (typeof value !== 'number' || !Number.isSafeInteger(value)) {
        throw mismatch(value, 'an integer below 2^53');
      }
      checkBounds(value, bounds, 'be');
      return value;
    });
  },

  /** An unsigned integer with all of its 64 bits, such as a token, a ticket or a session id. */
  u64(): Schema<bigint, bigint | number> {
    return new Schema({ type: 'integer', minimum: 0 }, (value) => {
      if (typeof value === 'bigint' && value <= U64_MAX) {
        return value;
      }
      if (typeof value !== 'number' || !Number.isInteger(value) || value < 0) {
        throw mismatch(value, 'an unsigned integer of 64 bits');
      }
      if (value > Number.MAX_SAFE_INTEGER) {
        throw ROUNDED;
      }
      return BigInt(value);
    });
  },

  /** A text. The bounds count code points, as JSON Schema does. */
  string(bounds: Bounds = {}): Schema<string> {
    const { min = 0, max = Infinity } = bounds;
    return new Schema({ type: 'string', minLength: bounds.min, maxLength: bounds.max }, (value) => {
      if (typeof value !== 'string' || !value.isWellFormed()) {
        throw mismatch(value, 'a string of Unicode characters');
      }
      // Counting is expensive, and a code point has the length 1 or 2.
      if (value.length < 2 * min || value.length > max) {
        const count = value.length > 2 * max ? value.length : [...value].length;
        checkBounds(count, bounds, 'have', ' characters');
      }
      return value;
    });
  },

  /** One of these strings. */
  enum<const V extends string>(...values: V[]): Schema<V> {
    return new Schema({ type: 'string', enum: values }, (value) => {
      if (!values.includes(value as V)) {
        throw mismatch(value, `one of ${values.join(', ')}`);
      }
      return value as V;
    });
  },

  array<T, I>(items: Schema<T, I>, bounds: Bounds = {}): Schema<T[], I[]> {
    const json = { type: 'array', items: items.json, minItems: bounds.min, maxItems: bounds.max };
    const { convert } = items;
    return new Schema(json, (value) => {
      if (!Array.isArray(value)) {
        throw mismatch(value, 'an array');
      }
      checkBounds(value.length, bounds, 'have', ' items');
      return value.map((item, index) => {
        try {
          return convert(item);
        } catch (error) {
          throw at(index, error);
        }
      });
    });
  },

  /** An object with these fields. It rejects others, so that a misspelt name is noticed. */
  object<F extends Fields>(fields: F): Schema<Parsed<F>, Written<F>> {
    const list = Object.entries(fields).map(([name, schema]) => ({ name, schema }));
    const json = {
      type: 'object',
      properties: Object.fromEntries(list.map(({ name, schema }) => [name, schema.json])),
      required: list.filter(({ schema }) => schema.isRequired).map(({ name }) => name),
      additionalProperties: false,
    };
    return new Schema(json, (value) => {
      const object = asObject(value);
      const unknown = Object.keys(object).find((name) => !Object.hasOwn(fields, name));
      if (unknown !== undefined) {
        throw at(unknown, new Mismatch('is unknown'));
      }
      const result: Record<string, unknown> = {};
      for (const { name, schema } of list) {
        try {
          const field = schema.convert(Object.hasOwn(object, name) ? object[name] : undefined);
          if (field !== undefined) {
            result[name] = field;
          }
        } catch (error) {
          throw at(name, error);
        }
      }
      return result as Parsed<F>;
    });
  },

  /** An object with any keys. It has no prototype, so that a key such as `constructor` is safe. */
  record<T, I>(values: Schema<T, I>): Schema<Record<string, T>, Record<string, I>> {
    return new Schema({ type: 'object', additionalProperties: values.json }, (value) => {
      const object = asObject(value);
      const result: Record<string, T> = Object.create(null);
      for (const name of Object.keys(object)) {
        try {
          if (!name.isWellFormed()) {
            throw new Mismatch('must have a name of Unicode characters');
          }
          result[name] = values.convert(object[name]);
        } catch (error) {
          throw at(name, error);
        }
      }
      return result;
    });
  },

  /** Any JSON value, without validation. It costs the least fuel. */
  unknown(): Schema<unknown> {
    return new Schema({}, (value) => {
      if (value === undefined) {
        throw mismatch(value, 'JSON');
      }
      return value;
    });
  },
};

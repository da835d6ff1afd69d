// The configuration of a mount or a policy.

import { Rejection } from './rejection.ts';
import { s, type Fields, type Parsed, type Schema, type Written } from './schema.ts';
import { decode } from './text.ts';

const BAD_CONFIGURATION = 'bad-configuration';

/** The settings of a plugin: the only state that it may keep in memory. */
export class Configuration<T, I = T> {
  readonly schema: Schema<T, I>;
  #value: T | undefined;

  constructor(schema: Schema<T, I>) {
    this.schema = schema;
  }

  /** The settings. They exist only during calls, and not yet while the module is loaded. */
  get value(): Readonly<T> {
    if (this.#value === undefined) {
      throw new Error(
        'the configuration is not set: pass it as `configuration`, and read it only in a call',
      );
    }
    return this.#value;
  }

  /** Parses the settings. No bytes count as an empty object. */
  load(bytes: Uint8Array): void {
    const json = bytes.length === 0 ? '{}' : decode(bytes);
    this.#value = this.schema.parse(json, BAD_CONFIGURATION, 'invalid configuration');
  }
}

/** Defines the settings of a plugin. Pass the result to the plugin, as `configuration`. */
export function configuration<F extends Fields>(fields: F): Configuration<Parsed<F>, Written<F>> {
  return new Configuration(s.object(fields));
}

/** The parts of a plugin's definition that concern its configuration. */
export interface Configurable<Settings> {
  configuration?: Configuration<unknown, Settings>;
  /** Throws a rejection `bad-configuration` for mistakes that the schema cannot find. */
  checkConfiguration?(): void;
}

/** Implements the export `configure`. */
export function configure(plugin: Configurable<unknown>, bytes: Uint8Array): void {
  if (!plugin.configuration && bytes.length > 0) {
    throw new Rejection(BAD_CONFIGURATION, 'this plugin takes no configuration');
  }
  plugin.configuration?.load(bytes);
  plugin.checkConfiguration?.();
}

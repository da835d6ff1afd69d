// The parts that rebalancers and failure detectors have in common.

import { configure, type Configurable } from '../configuration.ts';
import { toJson } from '../json.ts';
import { rejecting } from '../rejection.ts';

/** The description of a policy. A policy keeps nothing between calls but its configuration. */
export interface PolicyDefinition<Settings> extends Configurable<Settings> {
  name: string;
  version: string;
  /** One sentence for operators. */
  summary: string;
  /** The optional columns that the policy requires, such as `partitions.load-age`. */
  needs?: readonly string[];
  /** The optional columns that the policy uses if the kernel has them. */
  wants?: readonly string[];
}

export interface PolicyExports {
  describe(): string;
  configure(configuration: Uint8Array): void;
}

export function policyExports(definition: PolicyDefinition<unknown>): PolicyExports {
  const { name, version, summary, needs = [], wants } = definition;
  const configuration = definition.configuration?.schema.json;
  return {
    describe: () => toJson({ name, version, summary, needs, wants, configuration }),
    configure: (bytes) => rejecting(() => configure(definition, bytes)),
  };
}

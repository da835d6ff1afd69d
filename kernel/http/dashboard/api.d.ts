// The dashboard's names for the API's documents and their parts.

import type * as Schemas from './schemas.js';

export type * from './schemas.js';

export type Whoami = Schemas.Get['/v1/whoami'];
export type Server = Schemas.ServerSummary;
export type Report = Schemas.ServerReport;
export type Process = NonNullable<Schemas.MountRow['process']>;
export type Session = Schemas.OpenSession | Schemas.EndedSession;
export type OpenDetail = Schemas.OpenSessionDetail;
export type Mount = Schemas.MountSummary;
export type Plugin = Schemas.Plugins['installed'][number];
export type Usage = NonNullable<Schemas.Plugins['usage']>['plugins'][number];
export type Group = Schemas.GroupSummary;
export type Member = Schemas.GroupMember;
export type Overview = Schemas.MapOverview;
export type Ranges = Schemas.MapRanges;
export type Span = Ranges['ranges'][number];
export type Explanation = Schemas.PartitionExplanation;

/** The keys that a node has both alone and in a list. */
export type Node = Omit<Schemas.Node, 'zxid'>;
/** The dashboard always asks for `nodes`. */
export type Children = Required<Schemas.ChildrenPage>;
/** The key of a range has no name. */
export type Partition = Schemas.PartitionState & { key: { name?: string; range?: Schemas.HashRange } };
export type MapPage = Omit<Schemas.MapPage, 'partitions'> & { partitions: Partition[] };

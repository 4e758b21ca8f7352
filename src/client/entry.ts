/** The public exports of the `roundhouse` package. */

export type { RebalancePlan } from '../base/api/placement.ts'
export type { Compression } from '../base/api/streams/compression.ts'
export type { Partitioner } from '../base/api/streams/partitioner.ts'
export type { WatchCursor } from '../base/api/watch-cursor.ts'
export {
  type CallOptions,
  Client,
  type ConnectOptions,
  connect,
  type Reply,
} from './client.ts'
export type { Admin } from './cluster/admin.ts'
export type { ClusterEvent, ClusterEventOptions, ClusterEventPage } from './cluster/events.ts'
export type {
  FactorOptions,
  LeaveOptions,
  MoveOptions,
  Placement,
  PlacementInfo,
  PlanOptions,
  ShardCountOptions,
} from './cluster/placement.ts'
export type { SlowCall, SlowLog, SlowLogOptions } from './cluster/slow-log.ts'
export type { Top, TopOptions, TopRates, TopRow } from './cluster/top.ts'
export type { Limit } from './commands/arguments.ts'
export type { AtomicAppend, AtomicCommand, AtomicResult } from './commands/atomic.ts'
export type { CompareAndSetOptions } from './commands/compare-and-set.ts'
export type * from './commands/generated/options.ts'
export type { KeyPage, ListedKey, ListOptions } from './commands/list.ts'
export type { Pipeline } from './commands/pipeline.ts'
export type {
  CommonSubsequence,
  Coordinates,
  GeoMember,
  NestedValue,
  Page,
  ScoredMember,
  Value,
  Versioned,
} from './commands/reply.ts'
export type {
  BitfieldGet,
  BitfieldOperation,
  GeoaddOptions,
  GeosearchCenter,
  GeosearchOptions,
  GeosearchShape,
  Input,
  ScanOptions,
  ZaddOptions,
  ZrangeOptions,
} from './commands/table.ts'
export type { Transaction, TransactionOptions } from './commands/transaction.ts'
export { CallError, type CallErrorCode, type Outcome } from './core/call-error.ts'
export type { CallEvent, ConnectionEvent, RebalanceEvent, RetryEvent } from './core/diagnostics.ts'
export type { TlsOptions } from './core/tls.ts'
export type { GeoFormat } from './geo/export.ts'
export type {
  Geo,
  GeoFence,
  GeoFenceOptions,
  GeoImportOptions,
  GeoImportResult,
  GeoNearestOptions,
  GeoSaveOptions,
  NearbyObject,
} from './geo/geo.ts'
export type { GeoArea, GeoFenceEvent, GeoObject, GeoPosition } from './geo/types.ts'
export type { GeoEvent, GeoWatcher, GeoWatchOptions } from './geo/watch.ts'
export type { Committable } from './groups/commit.ts'
export type { LockOptions } from './locks/acquire.ts'
export type { Election, ElectionCallOptions } from './locks/election.ts'
export type { Lock } from './locks/lock.ts'
export type {
  MultiPopOptions,
  PopOptions,
  PoppedElement,
  PoppedMember,
  SubscribeOptions,
} from './pubsub/methods.ts'
export type { ChannelMessage, Subscription } from './pubsub/subscription.ts'
export type {
  XaddOptions,
  XgroupCreateOptions,
  XpendingOptions,
  XrangeOptions,
  XreadgroupOptions,
  XreadOptions,
  XtrimOptions,
} from './redis-streams/methods.ts'
export type {
  ClaimedEntries,
  PendingEntry,
  PendingSummary,
  StreamKeyConsumer,
  StreamKeyEntries,
  StreamKeyEntry,
  StreamKeyGroup,
  StreamKeyInfo,
} from './redis-streams/replies.ts'
export type {
  BatchOptions,
  ConsumeOptions,
  PartitionSelector,
  PartitionsCallback,
  Position,
  Positions,
  SeekTarget,
  Skip,
} from './streams/consume-options.ts'
export type { Consumer } from './streams/consumer.ts'
export type { Header, HeadersInput, RecordHeaders } from './streams/headers.ts'
export type { Produced } from './streams/producer.ts'
export type {
  NewRecord,
  ProduceOptions,
  RecordOptions,
  StreamRecord,
} from './streams/record.ts'
export type {
  ChangeOptions,
  CreateOptions,
  PartitionInfo,
  Retention,
  StreamDescription,
  StreamInfo,
  StreamSettings,
  Streams,
  TruncateOptions,
} from './streams/streams.ts'
export type { WatchMap, WatchMapOptions } from './watch/map.ts'
export {
  CompactedError,
  type InitialEvent,
  type WatchEvent,
  type Watcher,
  type WatchOptions,
  type WatchTarget,
} from './watch/watch.ts'

/**
 * All subcommands, in the order of the help. Each one is imported only when it is invoked, so that client subcommands
 * start quickly. `help` and completion load all of them, and so does the prompt once it needs one. `--help` reads a generated list.
 */

import type { OpenSurvivors, StartNode } from '../../../server/ports.ts'
import type { RunBench, RunVerify } from '../../bench/ports.ts'
import type { OpenCopies } from '../backup/backup.ts'
import type { Subcommand } from './shell.ts'
import { isHelpFlag, isVersionFlag } from './usage.ts'

/** Dependencies from the layers above the CLI, loaded on demand. */
export interface Parts {
  readonly startNode: StartNode
  readonly openSurvivors: OpenSurvivors
  readonly openCopies: OpenCopies
  readonly loadBench: () => Promise<RunBench>
  readonly loadVerify: () => Promise<RunVerify>
}

/** Loads the subcommands that share a first word. */
type Loader = (parts: Parts, all: () => readonly Subcommand[]) => Promise<readonly Subcommand[]>

const loaders: Readonly<Record<string, Loader>> = {
  dev: async () => [
    (await import('../dev/start.ts')).devStartSubcommand,
    (await import('../dev/add-node.ts')).devAddNodeSubcommand,
  ],
  serve: async ({ startNode }) => [(await import('../server/serve.ts')).serveSubcommand(startNode)],
  set: async () => [(await import('../keys/set.ts')).setSubcommand],
  get: async () => [(await import('../keys/get.ts')).getSubcommand],
  del: async () => [(await import('../keys/del.ts')).delSubcommand],
  run: async () => [(await import('../keys/run.ts')).runSubcommand],
  geo: async () => (await import('../geo/geo.ts')).geoSubcommands,
  watch: async () => [(await import('../watch/watch.ts')).watchSubcommand],
  lock: async () => [(await import('../locks/lock.ts')).lockSubcommand],
  publish: async () => [(await import('../pubsub/pubsub.ts')).publishSubcommand],
  subscribe: async () => [(await import('../pubsub/pubsub.ts')).subscribeSubcommand],
  stream: async () => [
    ...(await import('../streams/streams.ts')).streamSubcommands,
    (await import('../groups/groups.ts')).groupsSubcommand,
  ],
  produce: async () => [(await import('../streams/produce.ts')).produceSubcommand],
  consume: async () => [(await import('../streams/consume.ts')).consumeSubcommand],
  mirror: async () => [(await import('../streams/mirror.ts')).mirrorSubcommand],
  'get-servers': async () => [(await import('../cluster/get-servers.ts')).getServersSubcommand],
  status: async () => [(await import('../cluster/status.ts')).statusSubcommand],
  nodes: async () => [(await import('../cluster/nodes.ts')).nodesSubcommand],
  shards: async () => [(await import('../cluster/shards.ts')).shardsSubcommand],
  events: async () => [(await import('../cluster/events.ts')).eventsSubcommand],
  rebalance: async () => [(await import('../cluster/rebalance.ts')).rebalanceSubcommand],
  move: async () => [(await import('../cluster/move.ts')).moveSubcommand],
  unpin: async () => [(await import('../cluster/move.ts')).unpinSubcommand],
  'replication-factor': async () => [
    (await import('../cluster/replication-factor.ts')).replicationFactorSubcommand,
  ],
  'shard-count': async () => [(await import('../cluster/shard-count.ts')).shardCountSubcommand],
  database: async () => (await import('../eviction/database.ts')).databaseSubcommands,
  'can-stop': async () => [(await import('../cluster/can-stop.ts')).canStopSubcommand],
  leave: async () => [(await import('../cluster/leave.ts')).leaveSubcommand],
  replace: async () => [(await import('../cluster/replace.ts')).replaceSubcommand],
  recover: async ({ openSurvivors }) => [
    (await import('../cluster/recover.ts')).recoverSubcommand(openSurvivors),
  ],
  verify: async () => [(await import('../cluster/verify.ts')).verifySubcommand],
  backup: async ({ openCopies }) => [(await import('../backup/backup.ts')).backupSubcommand(openCopies)],
  export: async () => [(await import('../backup/export.ts')).exportSubcommand],
  import: async () => [(await import('../backup/import.ts')).importSubcommand],
  restore: async () => [(await import('../backup/restore.ts')).restoreSubcommand],
  slowlog: async () => [(await import('../cluster/slowlog.ts')).slowlogSubcommand],
  top: async () => [(await import('../cluster/top.ts')).topSubcommand],
  health: async () => [(await import('../cluster/health.ts')).healthSubcommand],
  config: async () => [
    (await import('../server/config-check.ts')).configCheckSubcommand,
    (await import('../server/config-show.ts')).configShowSubcommand,
  ],
  user: async () => [
    ...(await import('../server/user-add.ts')).userFileSubcommands,
    (await import('../cluster/user-list.ts')).userListSubcommand,
  ],
  bench: async ({ loadBench, loadVerify }) => [
    (await import('../bench/bench.ts')).benchSubcommand(loadBench, loadVerify),
  ],
  prompt: async parts => [(await import('./prompt.ts')).promptSubcommand(() => subcommandsFor([], parts))],
  completion: async (_, all) => [(await import('./completion.ts')).completionSubcommand(all)],
  help: async (_, all) => [(await import('./help-subcommand.ts')).helpSubcommand(all)],
  version: async () => [(await import('./version.ts')).versionSubcommand],
}

/** These subcommands describe the others. */
const wantsAll = ['completion', 'help']

/** Loads the subcommands that a command line may need. */
export async function subcommandsFor(args: readonly string[], parts: Parts): Promise<readonly Subcommand[]> {
  if (args.length === 1 && isHelpFlag(args[0])) {
    const { summaries } = await import('./generated/summaries.ts')
    return summaries.map(each => ({ ...each, run: () => Promise.reject(new Error('it is only listed')) }))
  }
  const word = args.length === 1 && isVersionFlag(args[0]) ? 'version' : args[0]
  const isOne = word !== undefined && Object.hasOwn(loaders, word) && !wantsAll.includes(word)
  if (isOne) return await loaders[word]!(parts, () => [])
  const all: Subcommand[] = []
  for (const load of Object.values(loaders)) all.push(...(await load(parts, () => all)))
  return all
}

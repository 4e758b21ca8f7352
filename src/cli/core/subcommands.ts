/**
 * All subcommands, in the order of the help. Each one is imported only when it is invoked, so that client subcommands
 * start quickly. Help, completion and the prompt load all of them.
 */
import type { RunBench, RunVerify } from '../../bench/ports.ts'
import type { OpenCopies } from '../backup/backup.ts'
import type { OpenSurvivors } from '../cluster/recover.ts'
import type { StartNode } from '../server/serve.ts'
import type { Verb } from './shell.ts'

/** Dependencies from the layers above the CLI, loaded on demand. */
export interface Parts {
  readonly startNode: StartNode
  readonly openSurvivors: OpenSurvivors
  readonly openCopies: OpenCopies
  readonly loadBench: () => Promise<RunBench>
  readonly loadVerify: () => Promise<RunVerify>
}

/** Loads the subcommands that share a first word. */
type Loader = (parts: Parts, all: () => readonly Verb[]) => Promise<readonly Verb[]>

const loaders: Readonly<Record<string, Loader>> = {
  dev: async () => [
    (await import('../dev/start.ts')).devStartVerb,
    (await import('../dev/add-node.ts')).devAddNodeVerb,
  ],
  serve: async ({ startNode }) => [(await import('../server/serve.ts')).serveVerb(startNode)],
  set: async () => [(await import('../keys/set.ts')).setVerb],
  get: async () => [(await import('../keys/get.ts')).getVerb],
  run: async () => [(await import('../keys/run.ts')).runVerb],
  geo: async () => (await import('../geo/geo.ts')).geoVerbs,
  watch: async () => [(await import('../watch/watch.ts')).watchVerb],
  publish: async () => [(await import('../pubsub/pubsub.ts')).publishVerb],
  subscribe: async () => [(await import('../pubsub/pubsub.ts')).subscribeVerb],
  stream: async () => [
    ...(await import('../streams/streams.ts')).streamVerbs,
    (await import('../groups/groups.ts')).groupsVerb,
  ],
  produce: async () => [(await import('../streams/produce.ts')).produceVerb],
  consume: async () => [(await import('../streams/consume.ts')).consumeVerb],
  mirror: async () => [(await import('../streams/mirror.ts')).mirrorVerb],
  'get-servers': async () => [(await import('../cluster/get-servers.ts')).getServersVerb],
  status: async () => [(await import('../cluster/status.ts')).statusVerb],
  nodes: async () => [(await import('../cluster/nodes.ts')).nodesVerb],
  shards: async () => [(await import('../cluster/shards.ts')).shardsVerb],
  rebalance: async () => [(await import('../cluster/rebalance.ts')).rebalanceVerb],
  leave: async () => [(await import('../cluster/leave.ts')).leaveVerb],
  replace: async () => [(await import('../cluster/replace.ts')).replaceVerb],
  recover: async ({ openSurvivors }) => [(await import('../cluster/recover.ts')).recoverVerb(openSurvivors)],
  verify: async () => [(await import('../cluster/verify.ts')).verifyVerb],
  backup: async ({ openCopies }) => [(await import('../backup/backup.ts')).backupVerb(openCopies)],
  export: async ({ openCopies }) => [(await import('../backup/export.ts')).exportVerb(openCopies)],
  import: async () => [(await import('../backup/import.ts')).importVerb],
  restore: async () => [(await import('../backup/restore.ts')).restoreVerb],
  health: async () => [(await import('../cluster/health.ts')).healthVerb],
  config: async () => [
    (await import('../server/config-check.ts')).configCheckVerb,
    (await import('../server/config-show.ts')).configShowVerb,
  ],
  user: async () => [(await import('../server/user-add.ts')).userAddVerb],
  bench: async ({ loadBench, loadVerify }) => [
    (await import('../bench/bench.ts')).benchVerb(loadBench, loadVerify),
  ],
  prompt: async (_, all) => [(await import('./prompt.ts')).promptVerb(all)],
  completion: async (_, all) => [(await import('./completion.ts')).completionVerb(all)],
  help: async (_, all) => [(await import('./help-subcommand.ts')).helpVerb(all)],
  version: async () => [(await import('./version.ts')).versionVerb],
}

/** These subcommands describe or run the others. */
const wantsAll = ['prompt', 'completion', 'help']

/** Loads the subcommands that a command line starting with `word` may need. */
export async function verbsFor(word: string | undefined, parts: Parts): Promise<readonly Verb[]> {
  const isOne = word !== undefined && Object.hasOwn(loaders, word) && !wantsAll.includes(word)
  if (isOne) return await loaders[word]!(parts, () => [])
  const all: Verb[] = []
  for (const load of Object.values(loaders)) all.push(...(await load(parts, () => all)))
  return all
}

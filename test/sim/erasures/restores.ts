/** Restores lists into a cluster that is in use, with the code of `restore`. */
import { Filter } from '../../../src/backup/restore/filter.ts'
import { type KeyTarget, restoreKeys } from '../../../src/backup/restore/keys/restore-keys.ts'
import { hasCode } from '../../../src/base/errors.ts'
import type { ImageService } from '../../../src/cluster/node/backup/ports.ts'
import { sourceOf } from '../../backup/restore/keys/shards.ts'
import { plain, Shard } from '../../core/commands/shard.ts'
import { withinTime } from '../backups.ts'
import type { Client } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import type { Write } from './model.ts'

/** Sweeps, flushes and transactions come between two slices. */
const pauseMsMax = 120

class Interrupted extends Error {}

/** Returns false if a fault interrupted the restore. Throws CORRUPT if a shard has not taken what was sent. */
export async function restoreLists(
  cluster: SimCluster,
  client: Client,
  { keys, tokens, restore }: Pick<Write, 'keys' | 'tokens' | 'restore'>,
  {
    database,
    mayLoad,
    expiresAtMs,
  }: { readonly database: number; readonly mayLoad: boolean; readonly expiresAtMs?: number },
): Promise<boolean> {
  const source = Object.assign(new Shard(), { database, nowMs: 1 })
  for (const key of keys) {
    source.call('RPUSH', key, ...tokens)
    if (expiresAtMs !== undefined) source.call('PEXPIREAT', key, String(expiresAtMs))
  }
  const target: KeyTarget = {
    images: {
      describe: async () => ({
        shardCount: cluster.settings.shardCount,
        shardEpoch: cluster.doublings,
        timeMs: 0,
      }),
      // A shard that has a key rejects the image, and the restore then merges it.
      isVacant: async () => mayLoad,
      nodeFor: async () => imageService(cluster, client),
      close: () => {},
    },
    async run(command, args) {
      await new Promise<void>(resolve => cluster.world.at(client.random.below(pauseMsMax), resolve))
      const outcome = await client.write(command, args)
      if (outcome.kind === 'done') return plain(outcome.reply)
      throw (outcome.kind === 'rejected' && outcome.error) || new Interrupted()
    },
  }
  // The command records its restore in the meta shard, which makes it take turns with a doubling.
  if (cluster.machines.some(({ node }) => node?.controller.metadata?.doubling !== undefined)) return false
  cluster.restores++
  try {
    await restoreKeys(target, {
      sources: [sourceOf(source.rows, 0)],
      sourceCount: 1,
      filter: new Filter({ prefixes: [], streams: [], as: null }),
      overwrite: restore === 'overwrite',
      isDryRun: false,
      done: new Set(),
      onDone: async (_shard, { loaded, keys }) => {
        if (keys !== 0) cluster.coverage.see(loaded === 1 ? 'imageLoaded' : 'imageMerged')
      },
      onProgress: () => {},
    })
    return true
  } catch (error) {
    if (error instanceof Interrupted || (hasCode(error) && error.code !== 'CORRUPT')) return false
    throw error
  } finally {
    cluster.restores--
  }
}

function imageService(cluster: SimCluster, { random }: Client): ImageService {
  const { node, clock } = cluster.machines[random.below(cluster.machines.length)]!
  if (node === null || clock.isPaused) throw new Interrupted()
  const call = <Result>(work: Promise<Result>) =>
    withinTime(cluster, work).catch(() => Promise.reject(new Interrupted()))
  return {
    write: chunk => call(node.images.write(chunk)),
    install: request => call(node.images.install(request)),
  }
}

/** Operations that copy data out of a cluster and back into one. Each of them is sometimes interrupted and repeated. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { archived, checkNoGap, isCovered, type Moment, momentAt, recordMoment } from '../archive.ts'
import { consumerGroup } from '../consumer.ts'
import type { Dice } from '../dice.ts'
import { eventually, Fault, patienceMs } from '../fault.ts'
import type { Model } from '../model.ts'
import { whileDenied } from '../outages.ts'
import {
  allKeys,
  everything,
  expectRestored,
  isEmpty,
  oneStream,
  type Selected,
  type Selection,
  select,
  someKeys,
} from '../restored.ts'
import { forbiddenError } from '../setup.ts'
import { someShape } from '../site.ts'
import { databases, itemOf, prefixes, streamNames } from '../state.ts'
import type { Result } from '../subcommand.ts'
import type { Backup, Operation, World } from '../world.ts'

const conflict = /not restored because/
/** The restore is complete, but a client has created one of its collections meanwhile. */
const lateMix = /now mixes old and new keys/
const anyOf = (...patterns: RegExp[]) => new RegExp(patterns.map(({ source }) => source).join('|'))

/** Replacing a stream deletes it. */
const mayBeForbidden = ({ setup }: World, flag: string) =>
  flag === '--overwrite' && setup.forbidden.includes('delete-stream')

function someSelection(dice: Dice, streams: ReadonlyMap<string, unknown>, mayRename: boolean): Selection {
  const [prefix, database, isRenamed] = [
    dice.pick(prefixes),
    dice.pick(databases),
    dice.chance(0.4) && mayRename,
  ]
  const stream = dice.pickWhere(streamNames, name => streams.has(name))
  const ofStream = stream === undefined ? everything : oneStream(stream, isRenamed ? 'copy' : null)
  return dice.pick([
    everything,
    everything,
    ofStream,
    ofStream,
    ofStream,
    someKeys(prefix, null, isRenamed ? 'old:' : null),
    someKeys(dice.pick([prefix, null]), database, null),
  ])
}

/** Runs a subcommand that copies the cluster's data, and returns what the copy must hold. */
async function copyWith(world: World, line: string, options: Parameters<World['run']>[1] = {}) {
  // The model could not tell whether the copy has a topic that is created meanwhile.
  world.clients.mayCreateTopic = false
  await world.run(line, { resume: () => line, ...options })
  return world.model.copy()
}

const withRetention = ({ values, streams }: Selected, changed: (ms: number) => number | null): Selected => ({
  values,
  streams: new Map(
    [...streams].map(([name, each]) => [
      name,
      {
        ...each,
        settings: {
          ...each.settings,
          retentionMs: each.settings.retentionMs && changed(each.settings.retentionMs),
        },
      },
    ]),
  ),
})

/** Returns false if the restore was rejected because the cluster has data, or may not lose it. */
async function restore(
  world: World,
  { path, copy }: Backup,
  selection: Selection,
  flag: string,
): Promise<boolean> {
  const { model, dice } = world
  const selected = select(copy, selection)
  const rule = { overwrites: flag === '--overwrite', replacesEmptyStreams: selection === everything }
  // A retention may be a day longer until the operator has run the commands that a finished restore prints.
  const expectPart = (model: Model) => {
    for (const each of [selected, withRetention(selected, ms => ms + 86_400_000)])
      expectRestored(model, each, { ...rule, isPartial: true })
  }
  const line = `restore ${path} ${selection.flags} ${flag}`
  let [wasInterrupted, hasGivenUp] = [false, false]
  const resume = async () => {
    wasInterrupted = true
    hasGivenUp ||= dice.chance(0.15)
    // A full restore holds all clients, so only giving it up shows what it has left.
    if (selection !== everything) {
      const partly = model.clone()
      expectPart(partly)
      await world.check(partly)
    }
    return hasGivenUp ? 'restore --give-up' : line
  }
  const mayFail = anyOf(conflict, lateMix, ...(mayBeForbidden(world, flag) ? [forbiddenError] : []))
  const { text, ...result } = await world.run(line, { resume, mayFail })
  const status = lateMix.test(text) ? 0 : result.status
  if (flag === '' && !hasGivenUp) checkConflict(world, selected, selection, status !== 0, wasInterrupted)
  // A conflict after an interruption may be with the restore's own data, if only its last response was missing.
  if (hasGivenUp || (status !== 0 && wasInterrupted)) expectPart(model)
  else if (status === 0) {
    for (const [, command] of text.matchAll(/roundhouse (stream change .*)/g)) await world.run(command!)
    expectRestored(model, selected, { ...rule, isPartial: false })
  }
  return status === 0
}

/** An interrupted rewind holds the clients, so it is always completed. */
async function rewind(world: World, { path, copy }: Backup, selection: Selection): Promise<void> {
  const { model } = world
  const line = `restore ${path} ${selection.flags} --rewind --yes`
  const isEmptySelection = /neither it nor the cluster/
  const hasMembers = new RegExp(`nothing was changed, because (group "${consumerGroup}"|a Kafka consumer)`)
  const mayFail = anyOf(
    isEmptySelection,
    hasMembers,
    ...(mayBeForbidden(world, '--overwrite') ? [forbiddenError] : []),
  )
  const { interruptions } = world
  const attempt = () => world.run(line, { resume: () => line, mayFail })
  let { status, text } = await attempt()
  for (
    const untilMs = performance.now() + patienceMs;
    hasMembers.test(text);
    { status, text } = await attempt()
  ) {
    if (performance.now() > untilMs) throw new Fault('a stopped consumer keeps a rewind from starting', text)
    world.clients.consumer?.setPaused(true)
    await sleep(2_000)
  }
  world.clients.consumer?.setPaused(false)
  // An attempt may have completed before its interruption, and have left nothing to select.
  if (status !== 0 && (world.interruptions === interruptions || !isEmptySelection.test(text))) return
  for (const [, command] of text.matchAll(/roundhouse (stream change .*)/g)) await world.run(command!)
  const selected = select(copy, selection)
  model.remove(item => item.kind !== 'offset' && selection.item(item) !== null)
  for (const name of streamNames)
    if (selection.stream(name) !== null && !selected.streams.has(name)) model.deleteStream(name)
  expectRestored(model, selected, { overwrites: true, replacesEmptyStreams: true, isPartial: false })
}

/** Without a rule, a restore is rejected if it would replace data, and only if the selection has data. */
function checkConflict(
  { model, clients }: World,
  { values, streams }: Selected,
  selection: Selection,
  isRejected: boolean,
  wasRepeated: boolean,
): void {
  const { state, writes } = model
  const collisions = [
    ...[...values].filter(
      ([name, saved]) =>
        itemOf(name).kind !== 'offset' &&
        !saved.includes(null) &&
        state.values.has(name) &&
        !writes.some(each => each.name === name),
    ),
    ...[...state.streams].filter(
      ([name, stream]) => streams.has(name) && !(selection === everything && isEmpty(stream)),
    ),
  ]
  if (!isRejected && collisions.length > 0) throw new Fault('a restore ignores a conflict', collisions[0]![0])
  const hasKeys =
    !selection.flags.startsWith('--stream') &&
    [...state.values.keys()].some(name => itemOf(name).kind !== 'offset')
  const hasStreams = [...state.streams].some(([name, stream]) =>
    selection === everything ? !isEmpty(stream) : streams.has(name),
  )
  if (isRejected && !hasKeys && !hasStreams && !wasRepeated && !clients.areRunning && writes.length === 0)
    throw new Fault('a restore reports a conflict with nothing', selection.flags)
}

const someRule = (dice: Dice) => dice.pick(['', '--overwrite', '--overwrite', '--keep-existing'])

/** Sometimes picks a moment between earlier steps, which may be one of a lost cluster, and waits until it is archived. */
async function someMoment(world: World, dice: Dice): Promise<Moment | undefined> {
  const [isWanted, position] = [dice.chance(0.5), Math.sqrt(dice.next())]
  const moment = isWanted ? world.moments[Math.floor(position * world.moments.length)] : undefined
  if (moment?.site === world.site) await archived(world.site, moment.atMs)
  return moment
}

export const backupOperations: Readonly<Record<string, Operation>> = {
  backup: {
    weight: 3,
    async run(world, dice) {
      const [path, format] = [world.newLocation('backup'), dice.pick(['physical', 'physical', 'jsonl'])]
      const earlier = world.backups.findLast(each => each.format === format && each.site === world.site)
      const since = dice.chance(0.4) && earlier !== undefined ? `--since ${earlier.path}` : ''
      const line = `backup ${path} --format ${format} ${dice.pick(['--full-speed', '--barrier'])} ${since}`
      // The archive must catch up after an outage of its storage.
      const copy = await whileDenied(world.site.archive!, () => copyWith(world, line))
      world.backups.push({ path, format, site: world.site, copy })
    },
  },

  restore: {
    weight: 9,
    async run(world, dice) {
      const backup = (await someMoment(world, dice)) ?? world.backups.at(dice.pick([-1, -1, -1, 0]))
      if (backup === undefined) return
      const selection = dice.chance(0.15) ? allKeys : someSelection(dice, backup.copy.streams, true)
      const flag = someRule(dice)
      if (!selection.flags.includes('--as') && dice.chance(0.35)) await rewind(world, backup, selection)
      else if (dice.chance(0.9)) await restore(world, backup, selection, flag)
      else
        await world.run(`restore ${backup.path} ${selection.flags} ${flag} --dry-run`, {
          mayFail: anyOf(conflict, forbiddenError),
        })
    },
  },

  /** As the README shows it, with the time from the event log. */
  'undo-flush': {
    weight: 1.5,
    async run(world) {
      const { site } = world
      if (world.setup.forbidden.includes('flush') || !(await isCovered(site))) return
      const client = await site.native()
      let moment!: Moment
      // The flush is a step of its own, so that the model knows the state before it.
      await world.withoutClients(async () => {
        await world.check()
        const { copy, atMs: sinceMs } = (await recordMoment(site))!
        await world.run('run FLUSHALL')
        world.model.remove(item => item.kind === 'key')
        await world.check()
        const { restoreAtMs, cause } = await eventually('a flush has no event', async () => {
          const { events } = await client.events({ kind: 'flush', since: sinceMs })
          return events[0] ?? assert.fail('not yet')
        })
        if (restoreAtMs === null && !/may have had no effect/.test(cause))
          throw new Fault('a flush has no time', cause)
        moment = momentAt(site, restoreAtMs ?? sinceMs, copy)
      })
      await rewind(world, moment, allKeys)
    },
  },

  /** The cluster is lost, and its applications reconnect to a new one, which may have another shape. */
  disaster: {
    weight: 1.5,
    async run(world, dice) {
      const backup = (await someMoment(world, dice)) ?? world.backups.at(-1)
      if (backup === undefined) return
      const [shape, flag] = [someShape(dice), someRule(dice)]
      const awaits = dice.chance(0.4)
      await world.withoutClients(async () => {
        const last = world.moments.at(-1)
        if (last?.site === world.site) await archived(world.site, last.atMs)
        await checkNoGap(world.site)
        await world.site.stop()
        world.site = await world.startSite(awaits ? { ...shape, settings: { await_restore: 'true' } } : shape)
      })
      if (awaits) {
        await sleep(dice.below(200))
        const written = [...world.model.writes, ...world.model.appends].find(
          each => each.outcome === 'acknowledged',
        )
        if (written !== undefined)
          throw new Fault('a cluster that awaits its restore accepts a write', JSON.stringify(written))
      }
      const { interruptions } = world
      if (await restore(world, backup, everything, flag)) return
      // An interrupted attempt still holds off the clients after its repetition is rejected.
      if (world.interruptions === interruptions) await world.check()
      await restore(world, backup, everything, '--keep-existing')
    },
  },

  'export-import': {
    weight: 2,
    async run(world, dice) {
      const [path, moment] = [world.newPath('export'), await someMoment(world, dice)]
      const wanted = someSelection(dice, (moment?.copy ?? world.model.state).streams, false)
      const selection = mayBeForbidden(world, '--overwrite') ? someKeys(null, 0, null) : wanted
      const from = moment === undefined ? '' : `--from ${moment.path}`
      const current = await copyWith(world, `export ${from} --file ${path} ${selection.flags}`)
      const copy = moment?.copy ?? current
      await world.check()
      await world.withoutClients(() => world.clients.write(dice, 3))
      await world.check()
      // An export has no retention, and it has groups only if it has everything.
      const { values, streams } = withRetention(select(copy, selection), () => null)
      const exported = [...values].filter(
        ([name]) => selection === everything || itemOf(name).kind !== 'offset',
      )
      const overwrites = dice.chance(0.5) || streams.size > 0
      const line = `import ${path} ${overwrites ? '--overwrite' : ''}`
      let fromLine = ''
      const resume = ({ text }: Result) => {
        fromLine = /--from-line \d+/.exec(text)?.[0] ?? fromLine
        return `${line} ${fromLine}`
      }
      // Unlike a restore, an import does not keep producers out. It fails if one gets in its way.
      const mayFail = world.clients.areRunning ? /another writer has taken|stream exists/ : undefined
      if ((await world.run(line, { resume, mayFail })).status !== 0)
        await world.withoutClients(async () => void (await world.run(line)))
      expectRestored(
        world.model,
        { values: new Map(exported), streams },
        { overwrites, replacesEmptyStreams: false, isPartial: false },
      )
    },
  },

  /** Mirrors a stream to a new cluster, and again after more writes. */
  mirror: {
    weight: 1,
    async run(world, dice) {
      const stream = world.someStream(dice)
      // Retention could delete records before they are copied, which stops a mirror.
      if (stream === undefined || stream.settings.retentionMs !== null) return
      const site = await world.startSite({ nodes: 1, shardCount: dice.pick([1, 2]) }, false)
      const line = `mirror --from ${world.site.addresses.join(',')} --streams ${stream.name} --once`
      for (let round = 0; round < 2; round++) {
        const copy = await copyWith(world, line, { site, mayFail: /^not mirrored: later writes/m })
        await world.check()
        site.model.changeStream(stream.name, () => [copy.streams.get(stream.name)!])
        await world.check(site.model, site)
        await world.withoutClients(() => world.clients.write(dice, 3))
        await world.check()
      }
      await site.stop()
    },
  },
}

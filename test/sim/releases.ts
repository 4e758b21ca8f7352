/**
 * The releases that a simulated cluster mixes.
 *
 * The next release has a command that this one lacks, and declares it properly with a feature level. Nothing that a
 * member does not know may then reach a log. If a release omits that (a command without `since`, or a new envelope
 * format), an older replica must stop at the first entry that it does not understand, and skip nothing.
 */

import { levelMin, supportedLevel } from '../../src/base/feature-levels.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import type { Random } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import { given } from '../../src/core/commands/command.ts'
import { isImageEntry } from '../../src/core/commands/machine/envelope.ts'
import type { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { type Release, thisRelease } from '../../src/core/commands/machine/release.ts'
import { incr } from '../../src/core/commands/strings/strings.ts'

/** It stands for the release from which a rolling upgrade starts: it lacks the newer commands, and holds the level down. */
export const previousRelease: Release = {
  level: levelMin,
  commands: new Map([...thisRelease.commands].filter(([, { since }]) => (given(since, []) ?? 1) <= levelMin)),
}

/** A counter like INCR that needs the next feature level. */
export const nextCommand = 'NEXT.INCR'

export const nextRelease: Release = {
  level: supportedLevel + 1,
  commands: new Map([
    ...thisRelease.commands,
    [nextCommand, { ...incr, name: nextCommand, since: supportedLevel + 1 }],
  ]),
}

/** Returns the release without the named command and without ATOMIC, which could carry it. */
export function releaseWithout({ level, commands }: Release, name: string): Release {
  return { level, commands: new Map([...commands].filter(([each]) => each !== name && each !== 'ATOMIC')) }
}

/** An unknown version is a known one with this bit. The rest must survive, because from 7 on it is the entry's feature level. */
const nextVersionBit = 0x40
const nextVersionRate = 0.03

/** Converts an entry's bytes to the format that this source reads. */
export function asRead(data: Bytes): Bytes {
  return ((data[0] ?? 0) & nextVersionBit) === 0 ? data : withOtherVersion(data)
}

function withOtherVersion(data: Bytes): Bytes {
  const copy = data.slice()
  copy[0]! ^= nextVersionBit
  return copy
}

/** Makes a node read envelopes of an unknown version, and write some while `isWriting`. */
export function teachNextVersion(node: Node, random: Random, isWriting: () => boolean): void {
  const { host } = node
  const taught = new WeakSet<Replica>()
  const touch = host.touch.bind(host)
  // Each replica is touched when it is created, before it does anything.
  host.touch = replica => {
    if (!taught.has(replica)) {
      taught.add(replica)
      const { machine } = replica as unknown as { machine: StateMachine }
      const apply = machine.applyEntry.bind(machine)
      machine.applyEntry = (index, bytes, term) => apply(index, asRead(bytes), term)
      const { raft } = replica
      // Only the state machine is taught. The host would not recognize the entry of an image, and would delete its files.
      const written = (data: Bytes) =>
        isWriting() && random.next() < nextVersionRate && !isImageEntry(data) ? withOtherVersion(data) : data
      const propose = raft.propose.bind(raft)
      raft.propose = data => propose(written(data))
      const proposeAll = raft.proposeAll.bind(raft)
      raft.proposeAll = data => proposeAll(data.map(written))
    }
    touch(replica)
  }
}

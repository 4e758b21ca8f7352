/** Mutations of the rules by which a restore installs images. test/sim/images.ts catches them. */
import type { Mutation } from './mutations.ts'

export const imageMutations: readonly Mutation[] = [
  {
    name: 'entry-without-image',
    reason:
      'A follower acknowledges an image entry without having the image, so a commit proves nothing about it.',
    file: 'src/cluster/shard/catch-up/images.ts',
    find: 'entry.index)\n        return false',
    replace: 'entry.index)\n        return true',
  },
  {
    name: 'image-forgotten-at-restart',
    reason: 'A restarted node deletes an image that an entry in its log still needs.',
    file: 'src/cluster/shard/loop/host.ts',
    find: 'this.images.recovered(replica)',
    replace: '',
  },
  {
    name: 'image-names-not-synced',
    reason: 'An image counts as durable although a power loss can remove its files.',
    file: 'src/storage/images/image-files.ts',
    find: "[imageDirectory(id), imagesDirectory, '']",
    replace: '[imagesDirectory]',
  },
  {
    name: 'deleted-image-awaited',
    reason: 'A leader keeps sending an entry whose image it has deleted, instead of a snapshot.',
    file: 'src/cluster/shard/catch-up/images.ts',
    find: 'this.compactor.compactThrough(replica, Number(index))',
    replace: 'void 0',
  },
  {
    name: 'open-image-swept',
    reason: 'A sweep removes the elements of an image before their header has arrived.',
    file: 'src/core/keyspace/sweep.ts',
    find: 'image !== null && garbage[0].startsWith(numberKey(image.revision), 1)',
    replace: 'image !== null && false',
  },
  {
    name: 'merged-collection-swept',
    reason: 'A merged collection stays marked as garbage, and loses its elements once the image is closed.',
    file: 'src/core/commands/keys/image-commands.ts',
    find: 'rows.delete(prefixes.garbage + header.generation)',
    replace: 'void 0',
  },
  {
    name: 'image-keeps-revisions-low',
    reason: 'After an image, a shard issues revisions that name collections of the image.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'Math.max(index + this.raised, image.revision + 1)',
    replace: 'index + this.raised',
  },
]

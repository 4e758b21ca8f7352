/**
 * The process that journal-kill.integration.test.ts kills. It writes batches to a real disk as fast as they become
 * durable, and prints the number of each acknowledged one. Its arguments are the directory and the number of the first
 * batch.
 */
import { writeSync } from 'node:fs'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { Journal } from '../../../src/storage/journal/journal.ts'
import { FileDisk } from '../../../src/storage/log/file-disk.ts'
import { batchOf, killOptions } from './journal-kill-batches.ts'

const [root, from] = [process.argv[2]!, Number(process.argv[3])]
const random = new Prng(process.pid)
const { journal } = Journal.open({ disk: new FileDisk(root), clock: systemClock, random, ...killOptions })

const next = (number: number): void => {
  journal.write(batchOf(number), error => {
    if (error !== null) throw error
    // The output is unbuffered, so every printed batch was acknowledged, however the process ends.
    writeSync(1, `${number}\n`)
    if (number % 50 === 0) for (const replica of [1, 2, 3]) journal.compact(replica, number - 10, 1)
    next(number + 1)
  })
}
next(from)

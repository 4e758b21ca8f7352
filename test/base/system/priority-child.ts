/** Prints the names of the threads whose priority `lowerHelperPriority` changes. */
import { readFileSync } from 'node:fs'
import { getPriority } from 'node:os'
import { lowerHelperPriority, threadIds } from '../../../src/base/system/priority.ts'

lowerHelperPriority()
const lowered = threadIds().filter(thread => getPriority(thread) > getPriority())
const names = lowered.map(thread => readFileSync(`/proc/self/task/${thread}/comm`, 'utf8').trim())
process.stdout.write(JSON.stringify(names))

/** Exits while a lookup waits for the only thread of the pool, which is blocked for good. */
import { lookup } from 'node:dns'
import { open } from 'node:fs'
import { exitNow } from '../../../src/base/system/exit-limit.ts'

// Opening a FIFO blocks until it has a writer.
open(process.argv[2]!, 'r', () => {})
lookup('localhost', () => {})
process.on('exit', () => console.log('listeners ran'))
setTimeout(() => exitNow(7), 50)

/**
 * Loaded into a node's process before the program: its fdatasync does what the file beside its data directory says (the
 * directory's path and `.sick`), as long as it is there: `fail` with EIO, or `stall` until it is gone. With `full`,
 * the journal's synchronous writes, which are those of a start, find no room.
 */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'

const control = `${process.argv[process.argv.indexOf('--data-dir') + 1]}.sick`
const original = fs.fdatasync
const order = () => (fs.existsSync(control) ? fs.readFileSync(control, 'utf8') : '')

fs.fdatasync = (descriptor, callback) => {
  const requested = order()
  if (requested === 'fail') {
    const error = new Error('EIO: i/o error, fdatasync')
    setImmediate(callback, Object.assign(error, { code: 'EIO', errno: -5, syscall: 'fdatasync' }))
  } else if (requested === 'stall') setTimeout(() => fs.fdatasync(descriptor, callback), 20)
  else original(descriptor, callback)
}

const { openSync, writeSync } = fs
const paths = new Map()
fs.openSync = (path, ...rest) => {
  const descriptor = openSync(path, ...rest)
  paths.set(descriptor, String(path))
  return descriptor
}
fs.writeSync = (descriptor, ...rest) => {
  if (paths.get(descriptor)?.includes('/journal/') && order() === 'full')
    throw Object.assign(new Error('ENOSPC: write'), { code: 'ENOSPC', errno: -28, syscall: 'write' })
  return writeSync(descriptor, ...rest)
}
syncBuiltinESMExports()

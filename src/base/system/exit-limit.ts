/**
 * Node.js can deadlock after its `exit` event (nodejs/node#54918): the main thread waits for a thread of V8, which waits for a
 * garbage collection on the main thread. No timer and no signal listener runs by then, and the process would keep its ports and
 * its data directory forever.
 */
import { constants } from 'node:os'
import { libc } from './libc.ts'

const exitSecondsMax = 10

/** Makes the kernel end this process with status 14, unless it has exited in time. Does nothing outside Linux. */
export function limitExit(secondsMax = exitSecondsMax): void {
  const system = libc()
  if (system === null) return
  // The first process of a container ignores a signal without a handler. This one takes the signal's number as the status.
  system.signal(constants.signals.SIGALRM, system.dlsym(null, '_exit'))
  system.alarm(secondsMax)
}

/** Like `process.exit`, which would wait for the DNS lookups in progress, although a silent server makes them take many seconds. */
export function exitNow(status: number): never {
  // This listener runs after all others.
  if (process.getActiveResourcesInfo().includes('GetAddrInfoReqWrap'))
    process.on('exit', () => libc()?.exit(status))
  process.exit(status)
}

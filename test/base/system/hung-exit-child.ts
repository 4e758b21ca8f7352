/** Blocks its main thread after its `exit` event. */
import { limitExit } from '../../../src/base/system/exit-limit.ts'

process.on('exit', () => {
  limitExit(1)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
})

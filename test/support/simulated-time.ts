/**
 * A test file that imports this module runs in a process of its own, on a simulated clock, network and disk latency. Its nodes,
 * clients and subcommands are unmodified. TEST_SEED decides all latencies and random numbers, so a run can be replayed, and the
 * load of the machine cannot make a deadline pass. TEST_TRACE names a directory that receives a list of all writes to sockets.
 *
 * Such a file cannot use child processes, fill a socket's buffer, or wait for a timeout while a script runs.
 */
import './simulation/preload.ts'
import { FileLoader } from '../../src/base/system/file-loader.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { holdDuringLmdbThread, loadWithoutThread, type Store } from './simulation/threads.ts'

holdDuringLmdbThread(LmdbStateStore.prototype as unknown as Store)
loadWithoutThread(FileLoader.prototype)

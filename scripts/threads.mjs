/** The programs of the worker threads and child processes. Each is started by its name, from the folder of the module that starts it. */
export const threads = [
  'src/base/system/file-loader-worker.ts',
  'src/storage/state/lmdb/state-worker.ts',
  'src/storage/state/upkeep/state-scrub-child.ts',
  'src/server/script-threads/script-worker.ts',
]

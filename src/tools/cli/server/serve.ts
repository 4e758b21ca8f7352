/**
 * Runs a node in the foreground. This file handles the process: settings, logging, shutdown and the exit status.
 * `main.ts` supplies the node itself.
 */

import { addAbortListener } from 'node:events'
import { RoundhouseError } from '../../../base/errors.ts'
import { Pause } from '../../../base/lib/clock.ts'
import { createLogger, type Logger, type LoggerOptions, type RootLogger } from '../../../base/lib/logger.ts'
import { configNotes, notesOn } from '../../../server/config/file-values.ts'
import { readFiles, readSettings, settingFlags } from '../../../server/config/settings.ts'
import type { Settings } from '../../../server/config/table.ts'
import type { NodeExit, StartNode } from '../../../server/ports.ts'
import { colorsFor } from '../core/colors.ts'
import { exitCodes, interrupted, type OptionSpec, type Subcommand } from '../core/shell.ts'
import { standBy } from './stand-by.ts'

/** Container runtimes wait 10 s between SIGTERM and SIGKILL. */
export const stopMsMax = 8_000

export function serveSubcommand(
  startNode: StartNode,
  buildLogger: (options: LoggerOptions) => RootLogger = createLogger,
): Subcommand {
  return {
    path: ['serve'],
    maySucceedAfterSignal: () => true,
    summary: 'Run a node in the foreground',
    group: 'node',
    collectsErrors: true,
    options: settingOptions(),
    examples: [
      [
        'serve --node-id n1 --host 127.0.0.1 --port 8081 --data-dir d1 --bootstrap',
        'starts the first node of a new cluster',
      ],
      [
        'serve --node-id n2 --host 127.0.0.1 --port 8082 --data-dir d2 --seed 127.0.0.1:8081',
        'starts a node that joins it',
      ],
      ['serve --config-file n1.yaml', 'reads the settings from a file; see roundhouse config --help'],
    ],
    notes:
      'Every flag has an environment variable, shown in brackets. The order of precedence is flag, variable, .env in the working ' +
      'directory, configuration file. SIGTERM, SIGINT or SIGQUIT stops the node cleanly within 8 s, and a second one stops it ' +
      'immediately. The node ignores SIGHUP, SIGUSR1 and SIGUSR2.',
    async run(input, shell) {
      shell.useNodeSignals?.()
      const files = readFiles(input.options, shell.env, shell.directory)
      const settings = readSettings(input.options, shell.env, input.problems, files)
      const logger = buildLogger({
        level: settings.logLevel,
        pretty: shell.stderr.isTerminal,
        colors: colorsFor(shell.stderr, shell.env).isColorSupported,
      })
      shell.onFatal(error => {
        logger.error('fatal error, exiting', { error, node: settings.nodeId })
        logger.flushNow()
      })
      for (const note of [...notesOn(files.dotenv), ...configNotes(files.config)]) logger.warn(note)
      try {
        return await serve(settings, logger.child({ node: settings.nodeId }), startNode, shell.signal)
      } finally {
        await logger.flush()
      }
    },
  }
}

/** The options of every subcommand that takes node settings. `readSettings` validates their values. */
export function settingOptions(): Record<string, OptionSpec> {
  const options = settingFlags().map(({ flag, describe, isBoolean, isAlias }): [string, OptionSpec] => [
    flag,
    {
      kind: isBoolean ? 'boolean' : 'list',
      describe,
      isHidden: isAlias,
      isFile: /-(path|file|dir)$/.test(flag),
    },
  ])
  return Object.fromEntries(options)
}

async function serve(
  settings: Settings,
  logger: Logger,
  startNode: StartNode,
  signal: AbortSignal,
): Promise<number> {
  const stopped = new Promise<'stop'>(resolve => addAbortListener(signal, () => resolve('stop')))
  for (;;) {
    const end = await runNode(settings, logger, startNode, signal, stopped)
    if (typeof end === 'number') return end
    if (end.code !== 0 || settings.afterLeave === 'exit') return end.code
    if (end.setAside === undefined) {
      const close = standBy(settings, logger)
      await stopped
      return await endWithin(logger, signal, async () => close())
    }
    // Restarting a node that has left makes it rejoin, with its old name and a new data directory.
    const old = end.setAside()
    logger.warn('this node left the cluster earlier and is rejoining as a new node', { old_files: old })
  }
}

/** Runs a node until it ends. Returns an exit status if it was stopped or failed to start. */
async function runNode(
  settings: Settings,
  logger: Logger,
  startNode: StartNode,
  signal: AbortSignal,
  stopped: Promise<'stop'>,
): Promise<NodeExit | number> {
  const starting = startNode(settings, logger, signal)
  try {
    if ((await Promise.race([starting, stopped])) === 'stop') {
      return await endWithin(logger, signal, async () => {
        const node = await starting.catch(() => null)
        await node?.stop()
      })
    }
  } catch (error) {
    if (!(error instanceof RoundhouseError)) throw error
    logger.error(error.message, { code: error.code })
    return error.code === 'CONFIG' ? exitCodes.usage : exitCodes.failed
  }
  const node = await starting
  const end = await Promise.race([node.finished, stopped])
  if (end === 'stop') return await endWithin(logger, signal, () => node.stop())
  if (end.code !== 0) logger.error('the node failed', { exit: end.code })
  return end
}

/**
 * Returns 0 if `stop` finishes in time. Acknowledged writes are safe either way, but an unclean shutdown slows the next
 * start.
 */
async function endWithin(logger: Logger, signal: AbortSignal, stop: () => Promise<void>): Promise<number> {
  logger.info('stopping', { cause: interrupted(signal).trigger })
  const late = new Pause()
  const end = await Promise.race([stop(), late.wait(stopMsMax).then(() => 'late')])
  late.wake()
  if (end === 'late') {
    logger.error('shutdown timed out, exiting anyway', { limit_ms: stopMsMax })
    return exitCodes.failed
  }
  logger.info('stopped')
  return exitCodes.done
}

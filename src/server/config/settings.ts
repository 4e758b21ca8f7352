/**
 * Resolves a node's settings. The flags, `readSettings` and the table in docs/reference/configuration.md are all
 * derived from `config/table.ts`, so they cannot diverge.
 *
 * The order of precedence is: flag, environment variable, `.env` in the working directory, configuration file, default.
 * All errors are collected and reported together, so that the operator can fix them in one pass.
 */

import { isAbsolute, join } from 'node:path'
import { readKeys } from '../../backup/objects/keys.ts'
import { bucketAt } from '../../backup/objects/location.ts'
import { isError, RoundhouseError } from '../../base/errors.ts'
import { halfOf } from '../../base/net/tls/certificates.ts'
import { loadNodeCertificates, type NodeCertificateFiles } from '../../base/net/tls/node-certificates.ts'
import { addressErrors, hostsOf } from './addresses.ts'
import { readSettingsFile, type SettingsFile } from './file.ts'
import { configNotes, type Found, notesOn, valuesIn, valuesInAll } from './file-values.ts'
import { isUnspecified, joinAddress, splitAddress, splitBindAddress } from './forms.ts'
import { ineffectiveSettings, servesOnlyLocalhost } from './security.ts'
import {
  entries,
  fallbackText,
  flagOf,
  flagsOf,
  type Origin,
  originText,
  type Setting,
  type SettingName,
  type Settings,
  table,
  variablesOf,
} from './table.ts'

// --- Flags ----------------------------------------------------------------------------------------------------------

export interface FlagDescription {
  readonly flag: string
  readonly describe: string
  readonly isBoolean: boolean
  /** True for an alternative name, which the help lists with the main flag. */
  readonly isAlias: boolean
}

/** The flags of `serve --help`. Their values stay strings until `readSettings` validates them all together. */
export function settingFlags(): FlagDescription[] {
  return entries.flatMap(([, setting]) => {
    const [main, ...aliases] = flagsOf(setting)
    const isBoolean = setting.form.name === 'boolean'
    const also = aliases.length === 0 ? '' : ` Alias: ${aliases.map(each => `--${each}`).join(', ')}.`
    const fallback = setting.isRequired ? '[required]' : `[default: ${fallbackText(setting)}]`
    const describe = `${setting.meaning}${also} ${fallback} [${variablesOf(setting).join(', ')}]`
    return [
      { flag: main!, describe, isBoolean, isAlias: false },
      ...aliases.map(flag => ({ flag, describe: `Alias of --${main}.`, isBoolean, isAlias: true })),
    ]
  })
}

// --- Reading --------------------------------------------------------------------------------------------------------

/** The settings files that are read at startup. */
export interface Files {
  /** `.env` in the working directory, or null if there is none. */
  readonly dotenv: SettingsFile | null
  /** The file named by --config-file or CONFIG_FILE, or null if neither is set. */
  readonly config: SettingsFile | null
}

const noFiles: Files = { dotenv: null, config: null }

type Flags = Readonly<Record<string, unknown>>
type Env = Readonly<Record<string, string | undefined>>

/** Reads the settings files. `readSettings` reports their errors together with all others. */
export function readFiles(flags: Flags, env: Env, directory = '.'): Files {
  const dotenv = readSettingsFile(join(directory, '.env'), true)
  const { configFile } = table
  const flag = [flags[flagOf('configFile')]].flat()[0]
  const source = flag === undefined ? fromVariables(configFile, env) : { text: String(flag) }
  const path =
    source?.text ?? (isHidden(configFile, env) ? undefined : valuesIn(dotenv, []).get('configFile')?.value)
  if (typeof path !== 'string' || path === '') return { dotenv, config: null }
  return { dotenv, config: readSettingsFile(isAbsolute(path) ? path : join(directory, path)) }
}

/**
 * Merges flags, environment variables and files. A flag's value is a string, a boolean, or an array if it was repeated.
 * `problems` holds errors that the CLI parser already found, such as unknown options. Throws CONFIG with all errors.
 */
export function readSettings(
  flags: Flags,
  env: Env,
  problems: readonly string[] = [],
  files: Files = noFiles,
): Settings {
  const { settings, missing, wrong } = find(flags, env, files)
  const all = [...problems, ...missing, ...wrong]
  if (all.length > 0) throw new RoundhouseError('CONFIG', { mistakes: all })
  return settings
}

const ranks = { flag: 0, variable: 1, dotenv: 2, config: 3 } as const

function find(
  flags: Flags,
  env: Env,
  files: Files,
): { settings: Settings; missing: readonly string[]; wrong: readonly string[] } {
  const wrong: string[] = []
  const missing: string[] = []
  const inFiles: string[] = []
  const isGiven = (name: SettingName) =>
    flagsOf(table[name]).some(flag => flags[flag] !== undefined) || isHidden(table[name], env)
  const dotenv = valuesIn(files.dotenv, inFiles, ranks.dotenv, isGiven)
  const config = valuesIn(files.config, inFiles, ranks.config)
  const found = new Map<SettingName, Found>()
  for (const [name, setting] of entries) {
    const text = fromFlags(setting, flags, wrong) ?? fromVariables(setting, env)
    if (text !== undefined) {
      const value = setting.form.parse(text.text)
      if (value === undefined)
        wrong.push(`${text.origin.name}: ${JSON.stringify(text.text)} is not ${setting.form.accepted}`)
      found.set(name, { value, origin: text.origin, rank: ranks[text.origin.kind] })
      continue
    }
    const value = (isHidden(setting, env) ? undefined : dotenv.get(name)) ?? config.get(name)
    if (value !== undefined) found.set(name, value)
    else if (setting.isRequired)
      missing.push(
        `--${flagOf(name)} (or ${variablesOf(setting)[0]}) is missing: expected ${setting.form.accepted}`,
      )
  }
  wrong.push(...inFiles)
  const settings = settle(found, wrong)
  wrong.push(...contradictions(settings), ...namedFileErrors(settings))
  return { settings: wrong.length === 0 ? complete(settings) : settings, missing, wrong }
}

interface Given {
  readonly text: string
  readonly origin: Origin & { readonly kind: 'flag' | 'variable' }
}

function fromFlags(setting: Setting<unknown>, flags: Flags, wrong: string[]): Given | undefined {
  const [main, ...others] = flagsOf(setting).filter(flag => flags[flag] !== undefined)
  if (main === undefined) return undefined
  const given = [main, ...others].flatMap(flag => flags[flag] as unknown[])
  const name = `--${main}`
  const isList = setting.form.name === 'list'
  if (others.length > 0 && !isList)
    wrong.push(`--${others[0]} and ${name} are the same setting: use only one`)
  else if (given.length > 1 && !isList) wrong.push(`${name} is given ${given.length} times: use it only once`)
  return { text: isList ? given.join(',') : String(given[0]), origin: { kind: 'flag', name } }
}

/** An empty variable counts as unset, which is how Compose files and Helm charts use it. */
function fromVariables(setting: Setting<unknown>, env: Env): Given | undefined {
  const name = variablesOf(setting).find(each => (variableIn(env, each) ?? '') !== '')
  return name === undefined ? undefined : { text: env[name]!, origin: { kind: 'variable', name } }
}

/** A variable in the process environment overrides `.env`, even if it is empty. */
function isHidden(setting: Setting<unknown>, env: Env): boolean {
  return variablesOf(setting).some(each => variableIn(env, each) !== undefined)
}

/** For each service of the namespace, Kubernetes sets a variable such as REDIS_PORT=tcp://10.96.0.7:6379, which is no setting. */
function variableIn(env: Env, name: string): string | undefined {
  const value = env[name]
  return name.endsWith('_PORT') && /^(tcp|udp|sctp):\/\//.test(value ?? '') ? undefined : value
}

/** The errors and warnings of one node's settings files, and the settings they give. The files that they name are not opened. */
export function checkFiles(...files: readonly SettingsFile[]) {
  const problems: string[] = []
  const { found, variables } = valuesInAll(files, problems)
  const settings = settle(found, problems)
  problems.push(...contradictions(settings), ...halfTls(settings), ...files.flatMap(notesOn))
  return { problems, notes: files.flatMap(configNotes), count: found.size, variables, settings }
}

/** Finds a certificate without a key or the reverse. The files are not opened, since they may be on another machine. */
function halfTls(settings: Settings): string[] {
  const { server, peer } = tlsFilesOf(settings) ?? { server: null, peer: null }
  const halves = [server, peer].flatMap(files => (files === null ? [] : halfOf(files)))
  return [...new Set(halves)].map(each => `TLS: ${each}`)
}

// --- Merging --------------------------------------------------------------------------------------------------------

/**
 * Applies the defaults. `bind_addr` also sets the host, unless `host` takes precedence, and the port, unless `port` is
 * set.
 */
function settle(found: ReadonlyMap<SettingName, Found>, wrong: string[]): Settings {
  const given = new Map<SettingName, Origin>()
  const values: Record<string, unknown> = {}
  for (const [name, setting] of entries) {
    const each = found.get(name)
    values[name] = each?.value ?? setting.fallback
    if (each !== undefined && each.value !== undefined) given.set(name, each.origin)
  }
  const settings = { ...values, secondPort: null, given } as unknown as Settings
  const bind = found.get('bindAddr')
  if (bind === undefined || bind.value === undefined) return settings
  const parts = splitBindAddress(bind.value as string)!
  const [hostFound, portFound] = [found.get('host'), found.get('port')]
  let { host, port } = settings
  if (hostFound === undefined || bind.rank < hostFound.rank) {
    host = parts.host
    given.set('host', bind.origin)
  } else if (bind.rank === hostFound.rank && host !== parts.host) {
    wrong.push(
      `${originText(bind.origin)} (${parts.host}) and ${originText(hostFound.origin)} (${host}) specify different hosts`,
    )
  }
  if (parts.port !== undefined && portFound === undefined) {
    port = parts.port
    given.set('port', bind.origin)
  }
  const secondPort = parts.port === undefined || parts.port === port ? null : parts.port
  return { ...settings, host, port, secondPort }
}

function backupErrors({ backupDir, backupKeyFile }: Settings): string[] {
  try {
    bucketAt(backupDir)
    readKeys(backupKeyFile)
    return []
  } catch (error) {
    if (isError(error, 'CONFIG')) return [...error.facts.mistakes]
    if (isError(error, 'BACKUP')) return [`${table.backupDir.key}: ${error.facts.why}`]
    throw error
  }
}

/** Errors that involve more than one setting. */
function contradictions(settings: Settings): string[] {
  const wrong = [...timingErrors(settings), ...addressErrors(settings), ...ineffectiveSettings(settings)]
  if (settings.backupContinuous && settings.backupDir === '')
    wrong.push(`${table.backupContinuous.key} needs ${table.backupDir.key}, the directory for the archive`)
  return wrong
}

/** Errors in the backup location, the backup keys and the certificates. */
export function namedFileErrors(settings: Settings): string[] {
  const wrong = backupErrors(settings)
  const tls = tlsFilesOf(settings)
  if (tls !== null) {
    const certificates = loadNodeCertificates(tls, Date.now())
    if (!certificates.ok) wrong.push(...certificates.problems.map(each => `TLS: ${each}`))
  }
  return wrong
}

function timingErrors({ raftElectionTicks, raftHeartbeatTicks }: Settings): string[] {
  if (raftElectionTicks > raftHeartbeatTicks) return []
  return [
    `${table.raftElectionTicks.key} (${raftElectionTicks}) must be greater than ` +
      `${table.raftHeartbeatTicks.key} (${raftHeartbeatTicks}), or followers time out between heartbeats`,
  ]
}

/** The TLS files, or null if TLS is disabled. */
export function tlsFilesOf(settings: Settings): NodeCertificateFiles | null {
  const { nodeId, tlsCertPath, tlsKeyPath, tlsCaPath } = settings
  const server = {
    cert: settings.serverTlsCertFile || tlsCertPath,
    key: settings.serverTlsKeyFile || tlsKeyPath,
    ca: settings.serverTlsCaFile || tlsCaPath,
  }
  // Peers and clients share a port, so enabling TLS for clients enables it for peers too.
  const peer = {
    cert: settings.peerTlsCertFile || tlsCertPath || server.cert,
    key: settings.peerTlsKeyFile || tlsKeyPath || server.key,
    ca: settings.peerTlsCaFile || tlsCaPath || server.ca,
  }
  const isOn = [...Object.values(server), ...Object.values(peer)].some(each => each !== '')
  return isOn ? { nodeId, server, peer } : null
}

/** Fills in derived values: the ports of bare hosts, the advertised addresses and the data directory. */
function complete(settings: Settings): Settings {
  const withPort = (value: string) => {
    const parts = splitAddress(value)!
    return joinAddress(parts.host, parts.port ?? settings.port)
  }
  const { host, advertised } = hostsOf(settings)
  const advertiseAddr = withPort(settings.advertiseAddr || joinAddress(advertised, settings.port))
  // Kafka clients and others reconnect to the advertised address. A node that serves only localhost would reject them at any other.
  const isLocal = settings.advertiseAddr === '' && isUnspecified(host) && servesOnlyLocalhost(settings)
  return {
    ...settings,
    host,
    advertiseAddr,
    advertiseClientAddr: withPort(settings.advertiseClientAddr || (isLocal ? '127.0.0.1' : advertiseAddr)),
    seed: settings.seed.map(withPort),
    bootstrapWaitMs: settings.given.has('bootstrapWaitMs')
      ? settings.bootstrapWaitMs
      : 3 * settings.heartbeatIntervalMs,
    clusterDns: settings.clusterDns === '' ? '' : withPort(settings.clusterDns),
    dataDir: settings.dataDir === '' ? join('data', settings.nodeId || 'NODE_ID') : settings.dataDir,
  }
}

// --- Display --------------------------------------------------------------------------------------------------------

export interface SettingRow {
  /** The key in a file. */
  readonly key: string
  /** The value in configuration syntax, or '' if it is empty. */
  readonly text: string
  readonly value: unknown
  /** Null if the setting has its default value. */
  readonly origin: Origin | null
}

/** The effective value of every setting. Throws CONFIG with all errors, except that the node ID may be missing. */
export function settingRows(
  flags: Flags,
  env: Env,
  problems: readonly string[],
  files: Files,
): readonly SettingRow[] {
  const { settings, wrong } = find(flags, env, files)
  const all = [...problems, ...wrong]
  if (all.length > 0) throw new RoundhouseError('CONFIG', { mistakes: all })
  return entries.map(([name, setting]) => {
    const value: unknown = settings[name]
    const text = setting.form.format(value)
    const isPlain = ['integer', 'boolean', 'list'].includes(setting.form.name)
    return { key: setting.key, text, value: isPlain ? value : text, origin: settings.given.get(name) ?? null }
  })
}

import { execFileSync } from 'node:child_process';
import { gunzipSync } from 'node:zlib';
import { CRAN_SOURCES, convertCran } from './cran.ts';
import { convertWikipedia, WIKIPEDIA_SOURCES } from './wikipedia.ts';

export interface DataSet {
  readonly file: string;
  /** Checksum of the content behind the published figures. It is taken before gzip, whose output differs by version. */
  readonly sha256: string;
  /** Files on GitHub, as OWNER/REPOSITORY/COMMIT/PATH. */
  readonly sources: readonly string[];
  /** Returns the content, before gzip. Default: the source as it is. */
  convert?(sources: readonly Buffer[]): Buffer;
  /** Why the content may differ from the published one. Without it, another checksum is an error. */
  readonly deviation?: string;
}

export const DATA_SETS: Readonly<Record<string, DataSet>> = {
  nasa: {
    file: 'nasa-http-1995-08-01.tsv',
    sha256: '70de8038a1443d50580c5a9a067f92a6f88a7bf4d6e7694b745b99c1d501283e',
    sources: ['indeedeng/imhotep/a424577a836b71d26daefe28474a68326b103199/files/nasa_19950801.tsv'],
  },
  wikipedia: {
    file: 'wikipedia-top-pages-2012-02.tsv.gz',
    sha256: '92a5c6c273f1731ade987450ecba92c70766b91a495ecf75786536fb2263fe0f',
    sources: WIKIPEDIA_SOURCES,
    convert: convertWikipedia,
    deviation: 'its requests, clients and sizes are another random draw from the same counts',
  },
  cran: {
    file: 'cran-downloads-2014-05.tsv.gz',
    sha256: 'b1f3f7efca1a255d3fb111ffeffbfb18361c5d01cb6126bd28f10eabe189b193',
    sources: CRAN_SOURCES,
    convert: convertCran,
    deviation: 'it samples the same packages, but may filter their requests differently',
  },
  apache: {
    file: 'apache-combined-2015-05.log',
    sha256: 'f15c31e905f86c7b4b6ab44aee74d0a2086dce89f010187d983edea7ef0364ef',
    sources: [
      'elastic/examples/8174879f5df5a366327d253bd5294e098d341b34/Common Data Formats/apache_logs/apache_logs',
    ],
  },
  m4: {
    file: 'm4-hourly-train.csv',
    sha256: 'ea59b7783573c49077a835ab6465c7d66f1474783360f310988a9a737fbca62f',
    sources: [
      'Mcompetitions/M4-methods/d44ad827907d46b2050a47b529cb826be9561163/Dataset/Train/Hourly-train.csv',
    ],
  },
  shop: {
    file: 'uci-eshop-2008.csv',
    sha256: 'fcc167bbd0badd4c9685bd8543097e318f8228e48075335db7cd781cee88115d',
    sources: [
      'nghonganh016/eshop-clothing-next-category/8c1f3b63b9e48d491b2e3d0c85ad4406d23625b8/e-shop clothing 2008.csv',
    ],
    convert: ([csv]) => Buffer.from(String(csv).replaceAll(',', ';').replace(/\r?\n/g, '\r\n')),
  },
  'round-trips': {
    file: 'ripe-atlas-country-rtt.csv.gz',
    sha256: 'b884d150a3d84da400a74d9bf5d84717b35b8c87a80bf777493db57ba4d08785',
    sources: [
      'input-output-hk/ouroboros-leios/73c3b6b49cec325a871617c4242ee7c6b13bae4d/data/internet/country_rtt_stat.csv.gz',
    ],
    convert: ([packed]) => gunzipSync(packed!),
  },
  'nasa-rates': {
    file: 'nasa-http-1995-rates-per-second.txt.gz',
    sha256: '732277156c9b24046eaa27134afb753990db5fadd15ec703edba216c7ff009ff',
    sources: ['reconfigurable-ml-pipeline/web-service-datasets/master/dataset/nasa/workload.tbz2'],
    convert: ([input]) => execFileSync('tar', ['-xjOf', '-'], { input, maxBuffer: 64 << 20, stdio: 'pipe' }),
  },
};

/** The files that cannot be fetched, with the reason. */
export const UNAVAILABLE: Readonly<Record<string, string>> = {
  'maven-ci-2023.tsv.gz': 'the list of its 75 CI jobs is not recorded',
  'hotel-2018.tsv.gz': 'its source states no terms, and its conversion is not recorded',
};

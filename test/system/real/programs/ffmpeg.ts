import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Stage } from '../stage.ts';

export const FRAMES_PER_SECOND = 10;
const COLORS = ['red', 'green', 'blue'] as const;
export type Color = (typeof COLORS)[number];

const ffmpeg = (stage: Stage, args: string, cwd?: string) =>
  stage.run('ffmpeg', `-nostdin -loglevel error ${args}`.split(/\s+/), cwd === undefined ? {} : { cwd });

interface Film {
  readonly color: Color;
  readonly seconds: number;
}

/** Writes a film of one color to `index.m3u8`, in segments of a second. `before` and `after` are options of input and output. */
const encode = (stage: Stage, folder: string, { color, seconds }: Film, before: string, after: string) =>
  ffmpeg(
    stage,
    `${before} -f lavfi -i color=${color}:size=160x90:rate=${FRAMES_PER_SECOND}:duration=${seconds}
      -c:v libx264 -preset ultrafast -tune zerolatency -threads 1 -g ${FRAMES_PER_SECOND}
      -f hls -hls_time 1 ${after} index.m3u8`,
    folder,
  );

export const encodeOnDemand = (stage: Stage, folder: string, film: Film) =>
  encode(stage, folder, film, '', '-hls_playlist_type vod');

/** Writes a red film of 12 seconds, in two sizes and with sound. `output` has the options of the format. */
export const encodeRenditions = (stage: Stage, folder: string, output: readonly string[]) =>
  stage.run(
    'ffmpeg',
    [
      ...`-nostdin -loglevel error -f lavfi -i color=red:size=160x90:rate=${FRAMES_PER_SECOND}:duration=12
        -f lavfi -i sine=duration=12:sample_rate=8000 -map 0 -map 0 -map 1 -s:v:1 80x44 -b:v:0 90k -b:v:1 40k -c:a aac
        -c:v libx264 -preset ultrafast -tune zerolatency -threads 1 -g ${FRAMES_PER_SECOND}`.split(/\s+/),
      ...output,
    ],
    { cwd: folder },
  );

/** Decodes the first second of all renditions. */
export const begin = (stage: Stage, url: string) =>
  ffmpeg(stage, `-threads 1 -analyzeduration 100000 -i ${url} -map 0 -t 1 -f null -`);

/** Encodes in real time. With the flag `omit_endlist`, it ends like an encoder that has crashed. */
export const broadcast = (stage: Stage, folder: string, film: Film, flags: string) =>
  encode(stage, folder, film, '-re', `-hls_list_size 20 -hls_flags temp_file+${flags}`);

/** Encodes a test picture in real time, until the stage is closed. */
export const startEncoder = (stage: Stage, output: string): void =>
  void ffmpeg(
    stage,
    `-re -f lavfi -i testsrc=size=160x90:rate=${FRAMES_PER_SECOND} -pix_fmt yuv420p
      -c:v libx264 -preset ultrafast -tune zerolatency -threads 1 -g ${FRAMES_PER_SECOND} ${output}`,
  ).catch(() => undefined);

/** Plays a stream from its first segment to its end, or for `seconds`. Returns the number of frames of each color. */
export async function play(
  stage: Stage,
  url: string,
  seconds?: number,
): Promise<Partial<Record<Color, number>>> {
  const file = join(stage.folder('player'), 'pixels');
  const limit = seconds === undefined ? '' : `-frames:v ${seconds * FRAMES_PER_SECOND}`;
  await ffmpeg(
    stage,
    `-threads 1 -analyzeduration 100000 -live_start_index 0 -i ${url} ${limit}
      -vf scale=1:1 -fps_mode passthrough -pix_fmt rgb24 -f rawvideo ${file}`,
  );
  const pixels = readFileSync(file);
  const frames: Partial<Record<Color, number>> = {};
  for (let at = 0; at < pixels.length; at += COLORS.length) {
    const pixel = [...pixels.subarray(at, at + COLORS.length)];
    const color = COLORS[pixel.indexOf(Math.max(...pixel))]!;
    frames[color] = (frames[color] ?? 0) + 1;
  }
  return frames;
}

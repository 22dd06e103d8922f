#!/usr/bin/env bash
# samtools against a node. Its library, htslib 1.16, finds the ETag of a part only with Amazon's spelling.
source "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"

limited_key samtools
export HTS_S3_HOST=${S3_ENDPOINT#*://} HTS_S3_ADDRESS_STYLE=path AWS_DEFAULT_REGION=us-east-1
url=s3+${S3_ENDPOINT%%:*}://samtools/reads.bam

# Without compression, these reads fill two parts.
{
    printf '@HD\tVN:1.6\tSO:coordinate\n@SQ\tSN:chr1\tLN:1000000\n'
    awk 'BEGIN { bases = sprintf("%200s", ""); gsub(/ /, "A", bases)
                 for (at = 1; at <= 20000; at++) printf "r%d\t0\tchr1\t%d\t60\t200M\t*\t0\t0\t%s\t*\n", at, 40 * at, bases }'
} >reads.sam
with_system_ca samtools view --no-PG --uncompressed --output "$url" reads.sam
[[ $(signed_curl --fail --head "$S3_ENDPOINT/samtools/reads.bam") == *'-2"'* ]] || fail "the file does not have two parts"
with_system_ca samtools view --no-PG --with-header "$url" >read-again.sam
same reads.sam read-again.sam "write and read"
passed "write a BAM file in parts, and read it"

with_system_ca samtools index "$url"
equal "$(with_system_ca samtools view --count "$url" chr1:400001-400400)" 15 "the reads of a region"
passed "write an index, and read a region"

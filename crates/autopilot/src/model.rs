//! The neural network that corrects the optimizer's scores, and its file (`docs/formats/autopilot.md`).

use safetensors::tensor::TensorView;
use safetensors::{Dtype, SafeTensors};
use sha2::{Digest as _, Sha256};

/// The inputs for each candidate.
pub const FEATURES: usize = 18;
/// The largest correction of a score, as a share of the range's cost without leases and home.
pub const CORRECTION_MAX: f64 = 0.25;
/// Bytes of a model file.
pub const MODEL_LEN_MAX: usize = 1_000_000;
/// Raised whenever the meaning of an input changes.
const FEATURES_VERSION: &str = "1";
const METADATA_KEY: &str = "entangle-autopilot";

/// A multi-layer perceptron with ReLU between its layers and `tanh` on its one output.
#[derive(Clone, PartialEq, Debug)]
pub struct Model {
    layers: Vec<Layer>,
    /// The lowest and the highest value of each input that the model may be used for.
    range: [Vec<f32>; 2],
    hash: [u8; 32],
}

/// A fully connected layer.
#[derive(Clone, PartialEq, Debug)]
pub struct Layer {
    /// One row for each input, with one column for each output.
    pub weights: Vec<f32>,
    /// One for each output.
    pub biases: Vec<f32>,
}

/// Why a file is not a usable model.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ModelError {
    /// It is over [`MODEL_LEN_MAX`].
    #[error("it is larger than the limit of {MODEL_LEN_MAX} bytes")]
    TooLarge,
    /// It cannot be parsed.
    #[error("it is not a safetensors file, or is truncated ({0})")]
    Format(String),
    /// It lacks the autopilot's metadata.
    #[error("it is a safetensors file, but not an autopilot model")]
    Foreign,
    /// It was trained on other inputs.
    #[error(
        "it expects version {0:?} of the inputs, and this build provides version {FEATURES_VERSION}; train it again"
    )]
    Version(String),
    /// Its weights are not those that were saved.
    #[error("its weights do not match their checksum")]
    Checksum,
    /// A tensor is unusable.
    #[error("its tensor {0} is missing, has the wrong type or shape, or holds a value that is not finite")]
    Tensor(String),
}

impl Model {
    /// The model that ships with the program. `train/README.md` says how it was made.
    pub fn builtin() -> Result<Self, ModelError> {
        Self::from_bytes(include_bytes!("../model.safetensors"))
    }

    /// Parses and checks a model file.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ModelError> {
        if bytes.len() > MODEL_LEN_MAX {
            return Err(ModelError::TooLarge);
        }
        let format = |error: safetensors::SafeTensorError| ModelError::Format(error.to_string());
        let (_, header) = SafeTensors::read_metadata(bytes).map_err(format)?;
        let file = SafeTensors::deserialize(bytes).map_err(format)?;
        let stated = header.metadata().as_ref().and_then(|metadata| metadata.get(METADATA_KEY)?.split_once(' '));
        let (version, stated_checksum) = stated.ok_or(ModelError::Foreign)?;
        if version != FEATURES_VERSION {
            return Err(ModelError::Version(version.chars().take(16).collect()));
        }
        let range = [read(&file, "input.low", &[FEATURES])?, read(&file, "input.high", &[FEATURES])?];
        let count = (file.len().saturating_sub(range.len()) / 2).max(1);
        let (mut layers, mut inputs) = (Vec::new(), FEATURES);
        for number in 0..count {
            let (weights, biases) = (format!("layer{number}.weight"), format!("layer{number}.bias"));
            let width = file.tensor(&biases).ok().and_then(|tensor| tensor.shape().first().copied());
            let outputs = width.filter(|_| number + 1 < count).unwrap_or(1).max(1);
            let weights = read(&file, &weights, &[inputs, outputs])?;
            layers.push(Layer { weights, biases: read(&file, &biases, &[outputs])? });
            inputs = outputs;
        }
        if checksum(&layers, &range) != stated_checksum {
            return Err(ModelError::Checksum);
        }
        Ok(Self { layers, range, hash: Sha256::digest(bytes).into() })
    }

    /// The file of a model with these layers, for inputs between `range[0]` and `range[1]`.
    pub fn file(layers: &[Layer], range: &[Vec<f32>; 2]) -> Result<Vec<u8>, ModelError> {
        let mut tensors = Vec::new();
        let mut add = |name: String, shape: Vec<usize>, values: &[f32]| {
            tensors.push((name, shape, values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>()));
        };
        add("input.low".to_owned(), vec![range[0].len()], &range[0]);
        add("input.high".to_owned(), vec![range[1].len()], &range[1]);
        for (number, Layer { weights, biases }) in layers.iter().enumerate() {
            add(format!("layer{number}.weight"), vec![weights.len() / biases.len().max(1), biases.len()], weights);
            add(format!("layer{number}.bias"), vec![biases.len()], biases);
        }
        let views = tensors.iter().map(|(name, shape, bytes)| {
            let view = TensorView::new(Dtype::F32, shape.clone(), bytes);
            view.map(|view| (name, view)).map_err(|_| ModelError::Tensor(name.clone()))
        });
        let views = views.collect::<Result<Vec<_>, _>>()?;
        // One entry, because the order of several would differ from run to run.
        let metadata = [(METADATA_KEY.to_owned(), format!("{FEATURES_VERSION} {}", checksum(layers, range)))];
        safetensors::serialize(views, &Some(metadata.into())).map_err(|error| ModelError::Format(error.to_string()))
    }

    /// The SHA-256 of the file.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// The output, between -1 and 1. `None` if an input is outside the model's range, or the arithmetic overflows.
    #[must_use]
    pub fn infer(&self, features: &[f32; FEATURES]) -> Option<f32> {
        let [low, high] = &self.range;
        if !features.iter().zip(low.iter().zip(high)).all(|(feature, (low, high))| (*low..=*high).contains(feature)) {
            return None;
        }
        let mut values = features.to_vec();
        for (number, layer) in self.layers.iter().enumerate() {
            let mut sums = layer.biases.clone();
            for (value, weights) in values.iter().zip(layer.weights.chunks_exact(sums.len())) {
                if number == 0 || *value > 0.0 {
                    sums.iter_mut().zip(weights).for_each(|(sum, weight)| *sum += value * weight);
                }
            }
            values = sums;
        }
        values.first().filter(|output| output.is_finite()).map(|output| output.tanh())
    }
}

fn read(file: &SafeTensors<'_>, name: &str, shape: &[usize]) -> Result<Vec<f32>, ModelError> {
    let tensor = file.tensor(name).ok().filter(|tensor| tensor.dtype() == Dtype::F32 && tensor.shape() == shape);
    let values: Option<Vec<f32>> =
        tensor.map(|tensor| tensor.data().as_chunks().0.iter().copied().map(f32::from_le_bytes).collect());
    values
        .filter(|values| values.iter().all(|value| value.is_finite()))
        .ok_or_else(|| ModelError::Tensor(name.to_owned()))
}

fn checksum(layers: &[Layer], range: &[Vec<f32>; 2]) -> String {
    let mut hasher = Sha256::new();
    let tensors = range.iter().chain(layers.iter().flat_map(|layer| [&layer.weights, &layer.biases]));
    tensors.flatten().for_each(|value| hasher.update(value.to_le_bytes()));
    hex::encode(hasher.finalize())
}
